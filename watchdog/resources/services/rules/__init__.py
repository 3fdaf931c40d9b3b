"""The decisions about starting, stopping and fencing services, without I/O and without a clock."""
