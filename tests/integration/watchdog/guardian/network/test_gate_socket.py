"""The nf_tables socket: transactions, queries and unexpected replies."""

import errno
import socket
from collections.abc import Iterator

import pytest

from tests.integration.namespaces import private_network
from watchdog.guardian.network import gate as listing
from watchdog.guardian.network import nft_codec
from watchdog.guardian.network.gate import NftRefusedError, NftSocket
from watchdog.system import netlink

pytestmark = pytest.mark.needs("network_namespaces", "nftables")
TABLE = nft_codec.NftRequest(
    nft_codec.NEWTABLE, nft_codec.NLM_F_CREATE, nft_codec.INET, nft_codec.text(1, "t")
)
CHAIN = nft_codec.NftRequest(
    nft_codec.NEWCHAIN,
    nft_codec.NLM_F_CREATE,
    nft_codec.INET,
    nft_codec.text(1, "t") + nft_codec.text(3, "c"),
)
GONE = nft_codec.NftRequest(nft_codec.DELTABLE, 0, nft_codec.INET, nft_codec.text(1, "never"))


@pytest.fixture
def kernel() -> Iterator[NftSocket]:
    """Return an nf_tables socket in a private network namespace."""
    with private_network():
        made = NftSocket()
        yield made
        made.close()


def tables(kernel: NftSocket) -> list[str]:
    """Names of all tables."""
    question = nft_codec.NftRequest(nft_codec.GETTABLE, netlink.NLM_F_DUMP, socket.AF_UNSPEC, b"")
    answers = kernel.ask(question)
    return [nft_codec.name(nft_codec.parse(answer.attributes)[0][1]) for answer in answers]


def test_a_transaction_is_done_when_the_call_returns(kernel: NftSocket) -> None:
    assert tables(kernel) == []
    kernel.do([TABLE])
    assert tables(kernel) == ["t"]
    assert len(kernel.ask(listing.table_question("t", nft_codec.INET))) == 1


def test_one_error_rolls_the_transaction_back_and_is_reported(kernel: NftSocket) -> None:
    with pytest.raises(NftRefusedError) as caught:
        kernel.do([TABLE, GONE, TABLE])
    assert caught.value.errors == [(2, errno.ENOENT)]
    assert caught.value.errno == errno.ENOENT
    assert tables(kernel) == []
    kernel.do([TABLE])


def test_a_missing_object_is_an_error_with_the_kernels_errno(kernel: NftSocket) -> None:
    with pytest.raises(FileNotFoundError):
        kernel.ask(listing.table_question("never", nft_codec.INET))


def test_every_transaction_that_changes_something_is_one_generation(kernel: NftSocket) -> None:
    """So changes by other programs can be noticed."""
    first = listing.generation(kernel.ask(listing.GENERATION))
    kernel.do([TABLE, CHAIN])
    kernel.do([GONE._replace(attributes=nft_codec.text(1, "t"))])
    kernel.do([TABLE])
    kernel.do([TABLE])  # exists already, so nothing changes
    assert listing.generation(kernel.ask(listing.GENERATION)) == first + 3


def test_an_unexpected_answer_closes_the_socket(kernel: NftSocket) -> None:
    """The socket is closed, so that no other wrong answer is read.

    The next call opens a new one.
    """
    kernel.do([TABLE])
    link = kernel._open()
    link.send(listing.GENERATION.pack(99))
    with pytest.raises(OSError, match="instead of an outcome") as caught:
        kernel.do([TABLE])
    assert caught.value.errno == errno.EBADMSG
    kernel._open().send(listing.GENERATION.pack(99))
    with pytest.raises(OSError, match="an answer to 99"):
        kernel.ask(listing.GENERATION)
    assert tables(kernel) == ["t"]


def test_a_stale_acknowledgement_does_not_count_as_success(kernel: NftSocket) -> None:
    kernel.do([TABLE])
    kernel._open().send(nft_codec.batch([TABLE]))
    with pytest.raises(OSError, match="2 acknowledgements, not one"):
        kernel.do([TABLE])
    kernel.do([TABLE])


def test_a_malformed_batch_is_an_error(kernel: NftSocket) -> None:
    with pytest.raises(OSError, match="No data"):
        kernel.transact(b"", 1)
    with pytest.raises(OSError, match="not one"):
        kernel.transact(nft_codec.batch([TABLE, TABLE]), 1)


def test_an_unprivileged_user_gets_an_error() -> None:
    kernel = NftSocket()
    kernel._open().close()
    kernel._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
    with pytest.raises(OSError, match="nf_tables"):
        kernel.ask(listing.GENERATION)
    kernel.close()
