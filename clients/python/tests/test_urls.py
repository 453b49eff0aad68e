import traceback

import pytest

from relay_inbox import _broker, _login

SECRET = "s3cret"


@pytest.mark.parametrize(
    ("url", "want"),
    [
        pytest.param("postgres://db/shop", {"host": "db", "dbname": "shop"}, id="a host and a database"),
        pytest.param("postgresql://a:1,b:2/shop", {"host": "a,b", "port": "1,2"}, id="several hosts"),
        pytest.param("postgres://me:p%40ss%2F@db/shop", {"user": "me", "password": "p@ss/"}, id="an encoded password"),
        pytest.param("host=db dbname=shop", {"host": "db", "dbname": "shop"}, id="libpq's keywords"),
        pytest.param(" postgres://db/shop\n", {"host": "db", "dbname": "shop"}, id="white space around it"),
        pytest.param(" ", {"connect_timeout": 3}, id="a blank, which leaves all to libpq's variables"),
        pytest.param("postgres://db", {"target_session_attrs": "read-write"}, id="the primary by default"),
        pytest.param("postgres://db?connect_timeout=9", {"connect_timeout": "9"}, id="the URL overrides a default"),
    ],
)
def test_a_database_url_becomes_parameters(url: str, want: dict[str, str]) -> None:
    parameters = _login._parameters_of(url)
    assert {key: parameters.get(key) for key in want} == want


@pytest.mark.parametrize(
    ("url", "cause"),
    [
        pytest.param(None, "empty", id="an unset variable"),
        pytest.param("", "empty", id="an empty variable"),
        pytest.param(f"mysql://me:{SECRET}@db/shop", "scheme", id="another scheme"),
        pytest.param(f"postgresql+asyncpg://me:{SECRET}@db/shop?ssl=require", "scheme", id="SQLAlchemy's scheme"),
        pytest.param(f"postgresql://me:{SECRET}@db/shop?ssl=require", "sslmode", id="a parameter of asyncpg"),
        pytest.param(f"postgres://db/shop?password=p&{SECRET}=x", "sslmode", id="an & in the password's parameter"),
        pytest.param(f"host=db password={SECRET} ssl=require", "keywords", id="a keyword that libpq lacks"),
        pytest.param(f"postgres://me:p@{SECRET}@db/shop", "password", id="an @ in the password"),
        pytest.param(f"postgres://me:p/{SECRET}@db/shop", "password", id="a slash in the password"),
        pytest.param(f"postgres://me:p/q?{SECRET}@db/shop", "password", id="a slash and a ? in the password"),
        pytest.param(f"postgres://me:%{SECRET}@db/shop", "password", id="a percent sign in the password"),
        pytest.param(f"postgres://me:%{SECRET}@db/shop?sslmode=require", "password", id="the same before a query"),
    ],
)
def test_a_malformed_database_url_is_refused_without_quoting_it(url: str | None, cause: str) -> None:
    with pytest.raises(ValueError, match=f"^database_url: want postgres://.*{cause}") as refusal:
        _login._parameters_of(url)
    assert_hides_secret(refusal.value)


@pytest.mark.parametrize(
    ("urls", "servers"),
    [
        pytest.param("nats://a:4222", ["nats://a:4222"], id="one server"),
        pytest.param("a:4222", ["nats://a:4222"], id="no scheme"),
        pytest.param("tls://a:1,tls://b:2", ["tls://a:1", "tls://b:2"], id="several servers"),
        pytest.param("wss://a/nats", ["wss://a/nats"], id="a WebSocket"),
        pytest.param("nats://[::1]:4222", ["nats://[::1]:4222"], id="IPv6"),
        pytest.param(" nats://a:1, b:2\n", ["nats://a:1", "nats://b:2"], id="white space around each"),
        pytest.param("nats://token@a:1", ["nats://token@a:1"], id="a token, which the client reads itself"),
    ],
)
def test_nats_urls_become_servers(urls: str, servers: list[str]) -> None:
    parameters = _broker._parameters_of(urls)
    assert parameters["servers"] == servers
    assert "user" not in parameters


def test_a_login_in_a_nats_url_is_decoded() -> None:
    parameters = _broker._parameters_of("nats://m%65:p%40ss%2C@a:1")
    assert parameters["user"] == "me"
    assert parameters["password"] == "p@ss,"


def test_the_nats_client_never_stops_reconnecting() -> None:
    assert _broker._parameters_of("a")["max_reconnect_attempts"] == -1


@pytest.mark.parametrize(
    "urls",
    [
        pytest.param(None, id="an unset variable"),
        pytest.param("", id="an empty variable"),
        pytest.param("nats://a:1,", id="a comma at the end"),
        pytest.param("nats://a:0", id="port 0"),
        pytest.param(f"http://me:{SECRET}@a:1", id="another scheme"),
        pytest.param(f"nats://me:{SECRET}", id="a port that is no number"),
        pytest.param(f"nats://me:1/{SECRET}@a:1", id="a slash in the password"),
        pytest.param(f"nats://me:1?{SECRET}@a:1", id="a question mark in the password"),
        pytest.param(f"nats://me:1#{SECRET}@a:1", id="a hash in the password"),
    ],
)
def test_a_malformed_nats_url_is_refused_without_quoting_it(urls: str | None) -> None:
    with pytest.raises(ValueError, match="^nats_url: want nats://") as refusal:
        _broker._parameters_of(urls)
    assert_hides_secret(refusal.value)


def test_the_scheme_of_a_nats_url_is_named_as_the_cause() -> None:
    with pytest.raises(ValueError, match="no other scheme$"):
        _broker._parameters_of(f"http://me:{SECRET}@a:1")


def assert_hides_secret(err: Exception) -> None:
    """Check the whole traceback, because a parser's own error can quote the URL."""
    assert SECRET not in "".join(traceback.format_exception(err))
