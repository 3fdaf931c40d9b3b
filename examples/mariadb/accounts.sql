-- Run on both servers. Change the passwords and the network.
SET sql_log_bin = 0;

-- The replica connects to the primary with this account. Its password is also in repl.password.
CREATE USER repl@'10.0.0.%' IDENTIFIED BY 'change-me';
GRANT REPLICATION SLAVE ON *.* TO repl@'10.0.0.%';

-- An application must have no privileges on *.*, which could let it write to a replica.
CREATE DATABASE app;
CREATE USER app@'10.0.0.%' IDENTIFIED BY 'change-me';
GRANT ALL ON app.* TO app@'10.0.0.%';
