"""Does what docs/guides/outbox-orms.md says, with a real PostgreSQL and a relay."""

import shutil
import subprocess
import sys
import time
from pathlib import Path

import psycopg
import pytest
import test_go
import test_python_pages
import test_typescript
from servers import BINARY, PATIENCE, ROOT

PAGE = ROOT / "docs" / "guides" / "outbox-orms.md"
HERE = Path(__file__).parent / "outbox_pages"
DEBIANS_GO = Path("/usr/share/gocode")
# Order 8 is there already, which shows only at the commit: so the page's code has written both rows when it is rolled back.
ORDERS = """
    CREATE TABLE orders (id serial PRIMARY KEY, number int CONSTRAINT only_once UNIQUE DEFERRABLE INITIALLY DEFERRED);
    INSERT INTO orders (number) VALUES (8);
"""

DJANGO_MODELS = """
from django.db import models

class Order(models.Model):
    number = models.IntegerField()

    class Meta:
        db_table = "orders"
"""
DJANGO = """
import sys, django, psycopg
from django.conf import settings

where = psycopg.conninfo.conninfo_to_dict(sys.argv[1])
database = {"ENGINE": "django.db.backends.postgresql", "NAME": where.pop("dbname"), "OPTIONS": where}
settings.configure(INSTALLED_APPS=["shop"], DATABASES={"default": database})
django.setup()
from shop.with_django import place_order
print(place_order(int(sys.argv[2])))
"""
SQLALCHEMY_MODELS = """
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

class Base(DeclarativeBase):
    pass

class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    number: Mapped[int]
"""
SQLALCHEMY = """
import sys
from sqlalchemy import create_engine
from shop.with_sqlalchemy import place_order

print(place_order(create_engine(sys.argv[1].replace("postgresql:", "postgresql+psycopg:")), int(sys.argv[2])))
"""
# Works until no task is left, and names all that there were.
WORKER = """
import time
from corndogs_client import TaskFilter
from shop.tasks import app

with app.working():
    while list(app.client.tasks.list(TaskFilter())):
        time.sleep(0.02)
for ended in app.client.tasks.list(TaskFilter(archived=True)):
    print(ended.task.uuid, ended.task.current_state)
"""


@pytest.fixture
def shop(tmp_path, server):
    """The tasks of the manual for Python, whose worker takes those of all languages."""
    (tmp_path / "python").mkdir()
    project = test_python_pages.Project(tmp_path / "python", server)
    project.write("README.md")
    project.write(PAGE)
    return project


def relay_all(shop, database, connection):
    with subprocess.Popen([BINARY, "relay", "--postgres", database], env=shop.variables) as relay:
        try:
            patience = time.monotonic() + PATIENCE
            while rows := connection.execute("SELECT task, refused FROM corndogs_outbox").fetchall():
                assert relay.poll() is None and time.monotonic() < patience and not any(why for _, why in rows), rows
                time.sleep(0.02)
        finally:
            relay.terminate()


def check_orders(shop, database, *program):
    """Lets a program place an order that is committed, and one that is rolled back."""
    options = {"env": shop.variables, "capture_output": True, "text": True, "timeout": PATIENCE}
    made = subprocess.run([BINARY, "relay", "--postgres", database, "--create-table"], check=False, **options)
    assert made.returncode == 0, made.stderr
    with psycopg.connect(database, autocommit=True) as connection:
        connection.execute(ORDERS)
        committed, rolled_back = (subprocess.run([*program, database, order], check=False, **options) for order in ("7", "8"))
        assert committed.returncode == 0, committed.stderr
        assert rolled_back.returncode != 0 and "only_once" in rolled_back.stderr, rolled_back.stderr
        assert connection.execute("SELECT number FROM orders ORDER BY number").fetchall() == [(7,), (8,)]
        relay_all(shop, database, connection)
    assert shop.script(WORKER) == f"mailing order 7\n{committed.stdout.strip()} completed\n"


@pytest.mark.parametrize(("models", "program"), [(DJANGO_MODELS, DJANGO), (SQLALCHEMY_MODELS, SQLALCHEMY)], ids=["django", "sqlalchemy"])
def test_python(shop, database, models, program):
    (shop.home / "shop" / "models.py").write_text(models, encoding="utf-8")
    check_orders(shop, database, sys.executable, "-c", program)


def test_gorm(shop, database, tmp_path):
    """Debian has only GORM 1, whose path is another one. The page uses only calls that both versions have."""
    if not (DEBIANS_GO / "src" / "github.com" / "jinzhu" / "gorm").exists():
        pytest.skip("needs Debian's golang-github-jinzhu-gorm-dev")
    sources = tmp_path / "go" / "src"
    shutil.copytree(test_go.CLIENT, sources / test_go.MODULE, ignore=shutil.ignore_patterns("build"))
    shutil.copytree(HERE / "gorm", sources / "shop")
    project = test_go.Project(sources / "shop", GO111MODULE="off", GOPATH=f"{sources.parent}:{DEBIANS_GO}")
    project.write(test_go.PAGES / "README.md")
    project.write(PAGE)
    assert project.run(f"{project.run('go env GOROOT').strip()}/bin/gofmt -d .") == ""
    shown = project.home / "orders" / "outbox.go"
    shown.write_text(shown.read_text(encoding="utf-8").replace("gorm.io/gorm", "github.com/jinzhu/gorm"), encoding="utf-8")
    project.run("go build -o place .")
    check_orders(shop, database, project.home / "place")


@pytest.mark.skipif(shutil.which("npm") is None, reason="there is no npm here")
def test_prisma(shop, database, tmp_path):
    home = shutil.copytree(HERE / "prisma", tmp_path / "prisma")
    test_typescript.run(test_typescript.CLIENT / "build.sh", cwd=home)
    test_typescript.run("npm", "ci", "--prefer-offline", "--silent", cwd=home)
    (home / "node_modules" / "corndogs-client").symlink_to(test_typescript.CLIENT)
    (home / "node_modules" / "zod").symlink_to(test_typescript.TOOLS / "zod")
    # Only migrations need that engine, but Prisma would download it for any command. Nor shall it ask for newer versions.
    offline = {"PRISMA_SCHEMA_ENGINE_BINARY": shutil.which("false"), "CHECKPOINT_DISABLE": "1"}
    test_typescript.run("node_modules/.bin/prisma", "generate", cwd=home, **offline)
    files = {**test_typescript.files_of(test_typescript.PAGES / "README.md"), **test_typescript.files_of(PAGE)}
    for name in ("tasks.ts", "orders.ts"):
        (home / name).write_text(files[name], encoding="utf-8")
    test_typescript.tsc(home, "--module", "node16", "--skipLibCheck", "main.ts")
    check_orders(shop, database, "node", home / "main.js")
    # It has some hundred megabytes, and pytest keeps the folders of its last runs.
    shutil.rmtree(home / "node_modules")


def test_the_lock_file_names_no_registry():
    assert '"resolved"' not in (HERE / "prisma" / "package-lock.json").read_text(encoding="utf-8")
