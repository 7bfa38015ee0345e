import os

from django_tasks import task
from thread_uses import call_in_threads, use_process_pool


@task(queue_name=os.environ["QUEUE"])
def threads() -> None:
    assert call_in_threads(int) == [0] * 4
    use_process_pool()
    raise KeyError
