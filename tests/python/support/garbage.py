"""A pytest plugin that keeps the garbage collector from scanning the imported modules and collected tests repeatedly."""

import gc

import pytest


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()
