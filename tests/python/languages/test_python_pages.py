"""Does what docs/python says, with the files that it shows."""

import os
import re
import shlex
import signal
import subprocess
import sys
import textwrap

import pytest
from servers import BINARY, PATIENCE, ROOT, environment

CLIENT = ROOT / "clients" / "python"
PAGES = ROOT / "docs" / "python"
COMMANDS = {
    "corndogs-worker": "from corndogs_client._command import worker; worker()",
    "corndogs-schedules": "from corndogs_client._command import schedules; schedules()",
}


class Project:
    """A folder with the files of a page."""

    def __init__(self, home, server):
        self.home = home
        self.workers = []
        self.variables = environment(
            CORNDOGS_ADDRESS=f"127.0.0.1:{server.port}",
            CORNDOGS_BIN=BINARY,
            PYTHONPATH=os.pathsep.join(map(str, [home, CLIENT])),
            PYTHONUNBUFFERED="1",
        )

    def write(self, page, section=None):
        """Writes the files whose names stand before their code. Returns the page's or section's text, and its other code."""
        text = (PAGES / page).read_text(encoding="utf-8")
        if section:
            text = text.split(f"\n## {section}\n")[1].partition("\n## ")[0]
        nameless = []
        for before, code in re.findall(r"^([^\n]*)\n\n```python\n(.*?)```", text, re.DOTALL | re.MULTILINE):
            if named := re.match(r"`([\w/]+\.py)`", before):
                path = self.home / named[1]
                path.parent.mkdir(exist_ok=True)
                path.write_text(code, encoding="utf-8")
            else:
                nameless.append(code)
        return text, nameless

    def run(self, *arguments, code=0, timeout=PATIENCE):
        """Runs Python there."""
        run = subprocess.run(
            [sys.executable, *arguments], cwd=self.home, env=self.variables, capture_output=True, text=True, timeout=timeout
        )
        assert run.returncode == code, run.stdout + run.stderr
        return run.stdout

    def run_tests(self):
        """Runs pytest there, with only the client's plugin."""
        # Without --basetemp, pytest deletes the directories of earlier runs before it exits: gigabytes, after a run of this suite.
        options = ["--basetemp", self.home / "temporary", "--disable-plugin-autoload", "-p", "no:cacheprovider"]
        return self.run("-m", "pytest", "-q", *options, "-p", "pytest_corndogs", timeout=5 * PATIENCE)

    def script(self, code):
        return self.run("-c", textwrap.dedent(code))

    def command(self, line):
        """Starts a command of the client's, as a page shows it."""
        words = shlex.split(line.removesuffix(" &"))
        while "=" in words[0]:
            name, _, value = words.pop(0).partition("=")
            self.variables[name] = value
        command = [sys.executable, "-c", COMMANDS[words[0]], *words[1:]]
        return subprocess.Popen(command, cwd=self.home, env=self.variables)

    def work(self, text):
        """Starts the page's worker."""
        [line] = re.findall(r"^    ((?:\w+=\S+ )*corndogs-worker .*)$", text, re.MULTILINE)
        self.workers.append(self.command(line))


@pytest.fixture
def project(tmp_path, server):
    made = Project(tmp_path, server)
    yield made
    for worker in made.workers:
        worker.send_signal(signal.SIGINT)
        assert worker.wait(PATIENCE) == 0


def test_tasks_are_functions(project):
    _, code = project.write("README.md")
    # The client's test_limited.py runs the third block.
    submits, album, _, *tests = code
    project.work(project.write("README.md", "Defining, submitting and running tasks")[0])
    assert project.script(submits) == "dog.jpg with 100 pixels\n"
    (project.home / "shop" / "albums.py").write_text(album, encoding="utf-8")
    project.run("-m", "shop.albums")
    for number, test in enumerate(tests):
        (project.home / f"test_{number}.py").write_text(test, encoding="utf-8")
    assert len(tests) == 2
    assert "2 passed" in project.run_tests()
    assert any(project.home.rglob("server.log")), "the nested run used the shared temporary directory; pass --basetemp"


def test_workers_in_production(project):
    """The module that imports all others, and the command of the unit."""
    project.write("README.md")
    text, _ = project.write("production.md")
    for line in re.findall(r"^    (corndogs-schedules .*)$", text, re.MULTILINE):
        assert project.command(line).wait(PATIENCE) == 0
    [line] = re.findall(r"^ExecStart=/srv/shop/venv/bin/(.*)$", text, re.MULTILINE)
    project.workers.append(project.command(line))
    # It has the functions of all modules.
    assert project.script("""
        from shop.worker import app
        print(sorted(app.functions), app.result(app.functions["resize"].submit("dog.jpg")))
    """) == "['album', 'refund', 'resize', 'send_mail'] dog.jpg with 200 pixels\n"


def test_questions(project):
    project.write("README.md")
    text, _ = project.write("README.md", "Human approvals")
    project.work(text)
    assert project.script("""
        import os
        import subprocess
        from datetime import timedelta
        from shop.refunds import app, ask
        task = ask(42)
        [asked] = app.client.parts(task)
        corndogs = os.environ["CORNDOGS_BIN"]
        subprocess.run([corndogs, "task", "complete", asked.uuid, "--result", "yes"], check=True, stdout=subprocess.DEVNULL)
        print(app.result(task, timeout=timedelta(minutes=1)))
    """) == "refunded 42\n"


def test_celery_broker(project):
    text, [submit] = project.write("celery.md")
    tasks = project.home / "shop" / "tasks.py"
    tasks.write_text(tasks.read_text().replace("localhost:5080", project.variables["CORNDOGS_ADDRESS"]))
    for line in re.findall(r"^    corndogs (.*)$", text, re.MULTILINE):
        subprocess.run([BINARY, *shlex.split(line)], env=project.variables, check=True, stdout=subprocess.DEVNULL)
    [line] = re.findall(r"^    (celery .*)$", text, re.MULTILINE)
    with subprocess.Popen([sys.executable, "-m", *shlex.split(line)], cwd=project.home, env=project.variables) as worker:
        try:
            assert project.script(submit) == "shipped 7\n"
        finally:
            worker.terminate()


def test_celery_chord_with_a_failed_part_skips_its_callback(project):
    project.write("celery-porting.md")
    project.workers.append(project.command("corndogs-worker shop.checked:app"))
    assert project.script("""
        from datetime import timedelta
        from shop.checked import report_or_alert
        from shop.tasks import app, ship, ship_all
        join = ship_all([1, -1])
        for part in app.client.parts(join):
            try:
                app.result(part.uuid, timeout=timedelta(minutes=1))
            except Exception as error:
                print(error, app.client.get(join.uuid).status)
        callback = report_or_alert.using(if_part_fails="run").task()
        for order in (-1, 2):
            print(app.result(app.client.gather([ship.task(1), ship.task(order)], then=callback)))
    """) == "no such order blocked\n1 not shipped\nall shipped\n"


def test_celery(project):
    text, _ = project.write("celery-porting.md")
    project.workers.append(project.command("corndogs-worker shop.events:app"))
    project.script("""
        from datetime import timedelta
        from shop.events import announce
        from shop.tasks import app, charge, ship, ship_all
        assert app.result(announce.submit(7, "sold out")) == "event 7: sold out"
        charge.using(run="r").submit(13)
        assert app.client.run("r", timeout=timedelta(minutes=1)).completed == 2
        assert app.result(ship_all(list(range(9))))[8] == "shipped 8"
        ship.using(delay=timedelta(minutes=1), queue="slow").submit(7)
        app.client.submit_many([ship.task(number) for number in range(9)])
    """)
    assert "corndogs queue set mail --rate-limit 10/s" in text
    settings = [BINARY, "queue", "set", "mail", "--rate-limit", "10/s"]
    subprocess.run(settings, env=project.variables, check=True, stdout=subprocess.DEVNULL)


def test_flask(project):
    text, _ = project.write("flask-and-fastapi.md", "Flask")
    project.work(text)
    project.script("""
        from shop.web import web
        client = web.test_client()
        task = client.post("/greetings/Ada").json["task"]
        assert client.get(f"/greetings/{task}").json == {"greeting": "hello Ada"}
    """)


def test_fastapi(project):
    text, _ = project.write("flask-and-fastapi.md", "FastAPI")
    project.work(text)
    project.script("""
        from fastapi.testclient import TestClient
        from shop.web import web
        with TestClient(web) as client:
            task = client.post("/orders", json={"number": 7, "customer": "Ada"}).json()["task"]
            assert client.get(f"/orders/{task}").json() == {"confirmation": "Ada, we have your order 7"}
    """)


def test_pools_and_transactions(project):
    _, programs = project.write("flask-and-fastapi.md", "Connection pools and sessions")
    assert len(programs) == 2
    project.script("\n".join(programs))


def test_django(project):
    text, _ = project.write("django-tasks.md", "Native client")
    (project.home / "shop" / "settings.py").write_text(
        textwrap.dedent(f"""
            SECRET_KEY = "for this test"
            DATABASES = {{"default": {{"ENGINE": "django.db.backends.sqlite3", "NAME": {str(project.home / "db")!r}}}}}
            INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]
            ROOT_URLCONF = "shop.urls"
            ALLOWED_HOSTS = ["*"]
        """),
        encoding="utf-8",
    )
    (project.home / "shop" / "urls.py").write_text(
        "from django.urls import path\nfrom shop import views\nurlpatterns = [path('<name>', views.register)]\n", encoding="utf-8"
    )
    project.variables["DJANGO_SETTINGS_MODULE"] = "shop.settings"
    project.run("-m", "django", "migrate", "-v", "0")
    project.work(text)
    project.script("""
        import django
        django.setup()
        from django.test import Client
        from shop.tasks import app
        from corndogs_client.looking import TaskFilter
        assert Client().get("/Ada").json() == {"user": 1}
        tasks = [*app.client.tasks.list(TaskFilter(queue="shop")), *app.client.tasks.list(TaskFilter(queue="shop", archived=True))]
        assert app.result(tasks[0].task) == "invoice for Ada"
    """)


def test_django_tasks(project):
    text, _ = project.write("django-tasks.md", "Tasks framework")
    project.variables["DJANGO_SETTINGS_MODULE"] = "shop.settings"
    [command] = re.findall(r"^    python manage.py (.*)$", text, re.MULTILINE)
    project.workers.append(subprocess.Popen([sys.executable, "-m", "django", command], env=project.variables))
    project.script("""
        from shop.tasks import send_invoice
        result = send_invoice.enqueue(7)
        send_invoice.get_backend().client.result(result.id)
        result.refresh()
        assert result.return_value == "invoice 7"
    """)


def test_the_shop(project):
    project.home = ROOT / "examples" / "shop"
    text = (project.home / "README.md").read_text(encoding="utf-8")
    _, _, schedules, worker, _ = re.findall(r"^    (.+)$", text, re.MULTILINE)
    assert project.command(schedules).wait(PATIENCE) == 0
    project.workers.append(project.command(worker))
    said = project.run("tasks.py")
    assert "the album: " in said
    assert "completed=3" in said


def test_pipeline_stages_run_in_separate_workers(project):
    text, _ = project.write("README.md", "Pipelines with named states")
    first, second = re.findall(r"^    (corndogs-worker .*)$", text, re.MULTILINE)
    # A task process builds the move, and its worker sends it.
    project.workers += [project.command(f"{first} --processes 1 --concurrency 1"), project.command(second)]
    assert project.script("""
        from shop.orders import app, charge
        task = charge.using(keep_result=True).submit(7)
        print(app.result(task), app.client.get(task).attempt)
    """) == "None 2\n"
