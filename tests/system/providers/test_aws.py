"""The providers for AWS, with the real botocore, against moto and the example's IAM actions."""

from dataclasses import replace

import pytest

from harness.clouds import (
    ELASTIC_IP,
    ROUTED_IP,
    ROUTED_IP6,
    Reply,
    aws_cloud,
    ec2_error,
    example_policy,
)
from tests.system.providers.calls import (
    PEER,
    Provider,
    client_side_lost,
    example_cluster,
    expect_misconfigured,
    packaged_python,
    wait_for_arrival,
)
from watchdog.providers.protocol import State


@pytest.fixture(scope="module")
def shared_cloud(hosts):
    with aws_cloud(hosts) as mock:
        yield mock


@pytest.fixture
def cloud(shared_cloud):
    """The cloud without faults, and with the IPv4 addresses on gamma."""
    cloud = shared_cloud
    cloud.allowed = example_policy()
    cloud.has_role, cloud.errors, cloud.operations = True, {}, []
    cloud.set_source_dest_check("alpha", enabled=False)
    gamma = {"NetworkInterfaceId": cloud.interfaces["gamma"][0].id}
    cloud.call("AssociateAddress", PublicIp=ELASTIC_IP, AllowReassociation="true", **gamma)
    for table in cloud.tables:
        route = {"RouteTableId": table, "DestinationCidrBlock": f"{ROUTED_IP}/32"}
        cloud.call("ReplaceRoute", **route, **gamma)
    return cloud


@pytest.fixture
def elastic(hosts, cloud):
    return Provider(hosts, "aws-elastic-ip", ELASTIC_IP, cloud.params, interface="")


@pytest.fixture
def routed(hosts, cloud):
    params = {**cloud.params, "route_tables": ", ".join(cloud.tables)}
    return Provider(hosts, "aws-route", ROUTED_IP, params)


def test_an_elastic_ip_is_associated_once_with_the_chosen_private_address(cloud, elastic):
    second = cloud.interfaces["alpha"][1]
    elastic = elastic.with_params(private_address=second.address)
    assert [elastic.claim().state, elastic.report().state] == [State.PENDING, State.HERE]
    assert cloud.elastic_ip_target() == second.id
    assert cloud.operations.count("AssociateAddress") == 1
    expect_misconfigured(elastic.claim("beta"), "not a private address", "private_address")


def test_an_ipv6_address_on_lo_is_routed_with_the_library_of_the_distribution(
    cloud, routed, tmp_path
):
    routed = replace(routed, address=ROUTED_IP6, interface="lo", python=packaged_python(tmp_path))
    routed.claim()
    assert cloud.route_targets(ROUTED_IP6) == {cloud.interfaces["alpha"][0].id}
    assert routed.test_access().state is State.HERE


def test_a_route_has_arrived_only_when_every_table_has_it(cloud, routed):
    routed.with_params(route_tables=cloud.tables[0]).claim()
    answer = routed.report()
    assert answer.state is State.ELSEWHERE
    assert cloud.tables[1] in answer.detail


def test_a_deleted_route_table_does_not_keep_the_others_from_moving(cloud, routed):
    routed = routed.with_params(route_tables=",".join(["rtb-00000000", *cloud.tables]))
    expect_misconfigured(routed.claim(), "rtb-00000000", "route_tables")
    assert cloud.route_targets() == {cloud.interfaces["alpha"][1].id}


def test_a_claim_does_not_trust_a_read_that_names_this_node(cloud, elastic, routed):
    assert elastic.claim("gamma").state is State.PENDING
    assert replace(routed, interface="lo").claim("gamma").state is State.PENDING
    writes = [one for one in cloud.operations if not one.startswith("Describe")]
    assert writes == ["AssociateAddress", "ReplaceRoute", "ReplaceRoute"]


@pytest.mark.parametrize(("code", "writes"), [("InvalidParameterValue", 2), ("Throttling", 1)])
def test_a_claim_continues_after_an_error_of_one_table(cloud, routed, code, writes):
    cloud.errors[cloud.tables[0]] = ec2_error(400, code)
    assert code in routed.claim().detail
    assert cloud.operations.count("ReplaceRoute") == writes


def test_a_table_of_another_vpc_fails_the_access_test(cloud, routed):
    vpc = cloud.create("CreateVpc", "vpcId", CidrBlock="10.9.0.0/24")
    table = cloud.create("CreateRouteTable", "routeTableId", VpcId=vpc)
    expect_misconfigured(routed.with_params(route_tables=table).test_access(), vpc, "route_tables")


def test_an_elastic_ip_behind_a_nat_gateway_is_reported_if_the_role_may_see_it(cloud, elastic):
    nat = cloud.create("CreateNatGateway", "natGatewayId", SubnetId=cloud.subnet)
    cloud.call("DeleteRoute", RouteTableId=cloud.main_table, DestinationCidrBlock="0.0.0.0/0")
    cloud.add_default_route(cloud.main_table, NatGatewayId=nat)
    try:
        for answer in (elastic.test_access(), elastic.report("gamma")):
            expect_misconfigured(answer, "no route to an internet gateway", cloud.main_table)
        cloud.allowed.remove("ec2:DescribeRouteTables")
        assert elastic.test_access().state is State.ELSEWHERE
    finally:
        public = cloud.add_route_table()
        cloud.add_default_route(public, GatewayId=cloud.gateway)
        cloud.call("AssociateRouteTable", RouteTableId=public, SubnetId=cloud.subnet)
    cloud.allowed = example_policy()
    assert elastic.test_access().state is State.ELSEWHERE


@pytest.mark.parametrize(
    ("reply", "pause_s"), [(ec2_error(503, "RequestLimitExceeded"), 5), (Reply(503, "down"), 0)]
)
def test_a_failed_claim_is_not_repeated(cloud, elastic, reply, pause_s):
    cloud.errors["AssociateAddress"] = reply
    answer = elastic.claim()
    assert (answer.state, answer.retry_after_s) == (State.UNKNOWN, pause_s)
    assert cloud.operations.count("AssociateAddress") == 1


def test_an_access_test_names_each_mistake_and_changes_nothing(cloud, elastic, routed):
    assert elastic.test_access().state is State.ELSEWHERE
    for provider in (elastic, routed):
        answer = replace(provider, address="203.0.113.99").test_access()
        expect_misconfigured(answer, "203.0.113.99", "`address`")
    cloud.set_source_dest_check("alpha", enabled=True)
    interface = cloud.interfaces["alpha"][1].id
    expect_misconfigured(routed.test_access(), "source/destination check", interface)
    cloud.allowed -= {"ec2:AssociateAddress", "ec2:ReplaceRoute"}
    expect_misconfigured(elastic.test_access(), "ec2:AssociateAddress", "policy")
    expect_misconfigured(routed.test_access(), "ec2:ReplaceRoute", "policy")
    cloud.has_role = False
    expect_misconfigured(elastic.test_access(), "no IAM role", "instance profile")
    assert all(operation.startswith("Describe") for operation in cloud.operations)


def test_the_example_fails_over(hosts, cloud, routed):
    def expect_on(name):
        primary, second = cloud.interfaces[name]
        assert (cloud.elastic_ip_target(), cloud.route_targets()) == (primary.id, {second.id})

    with example_cluster(hosts, "aws.conf", routed.params) as cluster:
        first = cluster.wait_healthy(90)
        expect_on(first)
        with client_side_lost(cluster, first):
            expect_on(PEER[first])
        first = cluster.wait_healthy(90)
        cluster.kill(first, "guardian")
        wait_for_arrival(cluster, PEER[first])
        expect_on(PEER[first])
