"""An S3 server for each module."""

from contextlib import closing

import pytest
from buckets import Buckets


@pytest.fixture(scope="module")
def s3_server(tmp_path_factory):
    with closing(Buckets(tmp_path_factory.mktemp("buckets"))) as server:
        yield server


@pytest.fixture
def buckets(s3_server):
    """An S3 server with one empty bucket, `backups`."""
    s3_server.reset()
    s3_server.client.create_bucket(Bucket="backups")
    return s3_server
