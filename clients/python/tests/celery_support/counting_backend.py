"""A result backend that needs no server."""

from celery.backends.filesystem import FilesystemBackend


class Counter(FilesystemBackend):
    """Counts a chord's parts without their ids, like the backends for Django and Memcached."""

    implements_incr = True

    def incr(self, key):
        with open(self._filename(key), "ab", buffering=0) as file:
            file.write(b".")
            return file.tell()
