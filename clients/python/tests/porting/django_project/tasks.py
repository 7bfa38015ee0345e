import os

from django_tasks import task


@task
async def repeat(text, *, times=1):
    return text * times


@task
def divide(number):
    return 1 / number


@task
def parse(*numbers):
    return [float(each) for each in numbers]


@task(takes_context=True)
def crash_once(context):
    if context.attempt == 1:
        os._exit(1)
    return context.task_result.id
