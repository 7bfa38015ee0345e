"""Tokens that an operator has chosen, instead of generated ones."""

import hashlib

from test_on_call import Node


def test_token_that_is_not_ascii_authenticates_the_command_line(start, tmp_path):
    token = "sésame ouvre-toi".encode()
    (tmp_path / "token").write_bytes(token)
    (tmp_path / "access.toml").write_text(
        f'[[caller]]\nname = "shop"\ntokens = ["sha256:{hashlib.sha256(token).hexdigest()}"]\nmay = [{{ roles = ["submit"], queues = ["mail"] }}]\n'
    )
    server = start("--access", str(tmp_path / "access.toml"))
    submitted = Node(server.port).run("task", "submit", "-q", "mail", "--payload", "hello", "--token-file", tmp_path / "token")
    assert "hello" in str(submitted.stdout)
