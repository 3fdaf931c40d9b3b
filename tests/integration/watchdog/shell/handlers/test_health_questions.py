"""Requests to the built-in lifecheck over its own connection, and their replies."""

import asyncio

import pytest

from ipc.messages import Answer, Client, ServiceOrder
from tests.integration.health_registry_rig import ONE_SHOT, HealthRig, play, pushed, report, text
from tests.unit.watchdog.shell.samples import NO_LIFECHECK
from watchdog.plan.services import ServicePlan
from watchdog.shell.handlers import health as lifecheck_desk


def test_check_details_are_requested_once_and_cached() -> None:
    """One question at a time. Without a new answer the last one is used."""

    async def story(rig: HealthRig) -> None:
        await rig.registry.refresh()  # there is no lifecheck to ask
        client = rig.join("lifecheck", 1)
        async with asyncio.TaskGroup() as tasks:
            looks = [tasks.create_task(rig.registry.refresh()) for _ in range(3)]
            await asyncio.sleep(0)
            ((kind, request),) = pushed(client)
            assert (kind, request["event"], request["verb"]) == ("q", "request", "details")
            answer = Answer(request["rid"], True, {"checks": [{"name": "db"}]})
            assert rig.registry.answer(client, answer).kind == "7"
        assert all(look.done() for look in looks)
        health = rig.registry.health()
        assert health.details == {"checks": [{"name": "db"}]}
        assert health.is_answering

    play(story)


def test_recent_details_are_reused_unless_a_check_was_changed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Many `status` requests must not become many questions to the lifecheck."""
    monkeypatch.setattr(lifecheck_desk, "FRESH_S", 60.0)

    async def look(rig: HealthRig, client: Client) -> None:
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(rig.registry.refresh())
            await asyncio.sleep(0)
            rig.registry.answer(client, Answer(pushed(client)[-1][1]["rid"], True, {}))

    async def story(rig: HealthRig) -> None:
        client = rig.join("lifecheck", 1)
        await look(rig, client)
        await rig.registry.refresh()
        assert len(pushed(client)) == 1
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(rig.registry.change("check_reset", {"name": "x"}))
            await asyncio.sleep(0)
            rig.registry.answer(client, Answer(pushed(client)[-1][1]["rid"], True, {}))
        await look(rig, client)
        assert [body["verb"] for _, body in pushed(client)] == [
            "details",
            "check_reset",
            "details",
        ]

    play(story)


def test_a_lifecheck_that_hangs_delays_a_status_a_little_and_is_asked_once() -> None:
    """The cached details are shown. A flood of requests would close the connection."""

    async def story(rig: HealthRig) -> None:
        client = rig.join("lifecheck", 1)
        for _ in range(2):
            await rig.registry.refresh()
        assert len(pushed(client)) == 1
        assert not rig.registry.health().is_answering
        rig.registry.answer(client, Answer(pushed(client)[0][1]["rid"], True, {"checks": []}))
        assert rig.registry.health().details == {"checks": []}

    play(story)


def test_check_changes_are_forwarded_with_their_reply() -> None:
    """Only lifecheck knows the checks."""

    async def story(rig: HealthRig) -> None:
        client = rig.join("lifecheck", 1)
        answers: list[tuple[bool, dict[str, object], str]] = [
            (True, {}, "7"),
            (False, {"MESSAGE": "no check x"}, "6"),
        ]
        for ok, body, kind in answers:
            async with asyncio.TaskGroup() as tasks:
                fields: dict[str, object] = {"name": "x", "settings": {"every": "1s"}}
                change = tasks.create_task(rig.registry.change("check_set", fields))
                await asyncio.sleep(0)
                request = pushed(client)[-1][1]
                assert request.items() >= {"verb": "check_set", **fields}.items()
                rig.registry.answer(client, Answer(request["rid"], ok, body))
            assert (change.result().kind, change.result().body) == (kind, body)

    play(story)


def test_a_change_without_an_answer_fails_with_a_reason(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Lifecheck is not running, does not reply, or has exited."""
    monkeypatch.setattr(lifecheck_desk, "CHANGE_S", 0.01)

    async def story(rig: HealthRig) -> None:
        assert "does not run here" in text(await rig.registry.change("check_reset", {"name": "x"}))
        client = rig.join("lifecheck", 1)
        late = await rig.registry.change("check_reset", {"name": "x"})
        assert (late.kind, "did not answer within" in text(late)) == ("8", True)
        rig.registry.answer(client, Answer(pushed(client)[0][1]["rid"], True, {}))
        async with asyncio.TaskGroup() as tasks:
            change = tasks.create_task(rig.registry.change("check_reset", {"name": "x"}))
            await asyncio.sleep(0)
            assert client.channel is not None
            rig.registry.gone(client.channel)
        assert "exited before it answered" in text(change.result())

    play(story)


def test_only_the_built_in_lifecheck_answers() -> None:
    """Another client could guess a request ID."""

    async def story(rig: HealthRig) -> None:
        rig.join("lifecheck", 1)
        other = rig.join("mine", 2)
        assert "only the built-in" in text(rig.registry.answer(other, Answer(1, True, {})))

    play(story)


def test_a_change_on_a_node_without_checks_is_refused_with_a_remedy() -> None:
    """Without a check no lifecheck is started, which is no error."""

    async def story(rig: HealthRig) -> None:
        answer = text(await rig.registry.change("check_set", {"name": "x", "settings": {}}))
        assert "this node has no check" in answer
        assert "add a [check.NAME]" in answer

    play(story, NO_LIFECHECK)


APP = (ServicePlan("app", "systemd:app.service", "systemd", "app.service"),)


def test_a_service_command_waits_for_a_runner_that_is_still_starting() -> None:
    async def start_runner(rig: HealthRig) -> None:
        await asyncio.sleep(0)
        runner = rig.join("keeper", 1)
        rig.registry.report(runner, report())
        for _ in range(10):
            await asyncio.sleep(0)
        (request,) = (body for _, body in pushed(runner) if body.get("verb") == "service")
        rig.registry.answer(runner, Answer(request["rid"], True, {"MESSAGE": "done"}))

    async def story(rig: HealthRig) -> None:
        command = rig.registry.order_service(ONE_SHOT, ServiceOrder("reset", ""))
        reply, _ = await asyncio.gather(command, start_runner(rig))
        assert reply.body == {"MESSAGE": "done"}

    play(story, services=APP)


def test_a_service_command_is_refused_if_no_runner_reports(monkeypatch) -> None:
    monkeypatch.setattr("watchdog.shell.handlers.health.RUNNER_WAIT_S", 0)

    async def story(rig: HealthRig) -> None:
        reply = await rig.registry.order_service(ONE_SHOT, ServiceOrder("reset", ""))
        assert "the service runner does not answer" in text(reply)

    play(story, services=APP)
