"""`sentry_sdk.init` imports every library that it can instrument, which takes seconds in the tests' environment."""

import sys

# Django stays, because the client must work with a Django that is imported but not configured.
LIBRARIES = ["botocore", "celery", "fastapi", "flask", "httpx", "redis", "sqlalchemy", "starlette"]


def hide_unused_libraries() -> None:
    """Makes those that the program hasn't imported so far appear uninstalled."""
    sys.modules.update(dict.fromkeys(set(LIBRARIES) - sys.modules.keys()))
