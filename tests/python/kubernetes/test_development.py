"""The files of the development loop agree with each other and with the chart."""

import os
import re
import subprocess

import pytest
import yaml
from chart import CHART, container, documents, render, stateful_set
from servers import BINARY, PATIENCE, ROOT, Server, environment

DEV = ROOT / "statefulset" / "dev"


def load(path):
    return yaml.safe_load(path.read_text(encoding="utf-8"))


SKAFFOLD = load(ROOT / "skaffold.yaml")
[ARTIFACT] = SKAFFOLD["build"]["artifacts"]
[RELEASE] = SKAFFOLD["deploy"]["helm"]["releases"]
VALUES = load(DEV / "values.yaml")
DOCKERFILE = (ROOT / ARTIFACT["docker"]["dockerfile"]).read_text(encoding="utf-8")


def deployed():
    return documents(VALUES, release=RELEASE["name"], namespace=RELEASE["namespace"])


def test_skaffold_installs_the_development_values_on_the_kind_cluster():
    assert ROOT / RELEASE["chartPath"] == CHART
    assert [ROOT / path for path in RELEASE["valuesFiles"]] == [DEV / "values.yaml"]
    assert SKAFFOLD["deploy"]["kubeContext"] == f"kind-{load(DEV / 'kind.yaml')['name']}"


def test_skaffold_loads_the_image_into_the_cluster_that_it_deploys_to():
    variables = (ROOT / "skaffold.env").read_text(encoding="utf-8").splitlines()
    assert f"SKAFFOLD_KUBE_CONTEXT={SKAFFOLD['deploy']['kubeContext']}" in variables


def test_concurrent_builds_for_two_architectures_share_no_cache():
    mounts = re.findall(r"--mount=type=cache\S*", DOCKERFILE)
    assert mounts and all(re.search(r",id=[\w-]+\$TARGETARCH,", mount) for mount in mounts)


def test_workflow_creates_the_cluster_that_skaffold_deploys_to():
    steps = load(ROOT / ".github" / "workflows" / "kubernetes.yml")["jobs"]["kind"]["steps"]
    [kind] = [step["with"] for step in steps if step.get("uses", "").startswith("helm/kind-action@")]
    assert ROOT / kind["config"] == DEV / "kind.yaml"
    assert SKAFFOLD["deploy"]["kubeContext"] == f"kind-{kind['cluster_name']}"


def test_dockerfile_declares_skaffolds_build_arguments():
    assert set(ARTIFACT["docker"]["buildArgs"]) <= set(re.findall(r"^ARG (\w+)", DOCKERFILE, re.MULTILINE))
    assert "\nARG PROFILE=dist\n" in DOCKERFILE


@pytest.mark.parametrize(("profile", "directory"), [("dev", "debug"), ("release", "release"), ("dist", "dist")])
def test_dockerfile_copies_the_binary_of_its_profile(profile, directory, tmp_path):
    """Runs the build step in a temporary directory, with a cargo that only records its arguments."""
    step = DOCKERFILE[DOCKERFILE.index("cargo zigbuild") : DOCKERFILE.index("\nFROM scratch")]
    (tmp_path / "target-triple").write_text("triple")
    (tmp_path / "target" / "triple" / directory).mkdir(parents=True)
    cargo = f'cargo() {{ echo "$*" >target/triple/{directory}/corndogs; }}\n'
    script = cargo + re.sub(r" /(image|target-triple)", r" \1", step)
    subprocess.run(["bash", "-euc", script], cwd=tmp_path, env={**os.environ, "PROFILE": profile}, check=True)
    assert f"--profile {profile} " in (tmp_path / "image" / "corndogs").read_text()


def test_all_pods_including_hooks_use_the_built_image():
    built = {f"{{{{.IMAGE_{part}_{ARTIFACT['image']}}}}}": part.lower() for part in ("REPO", "TAG")}
    image = {key.removeprefix("image."): built[template] for key, template in RELEASE["setValueTemplates"].items()}
    manifests = render({**VALUES, "image": image}).stdout
    assert set(re.findall(r"""^[ -]*image: ["']?([^"'\s]+)""", manifests, re.MULTILINE)) == {"repo:tag"}


def test_forwarded_ports_exist():
    docs = deployed()
    ports = {
        ("statefulset", stateful_set(docs)["metadata"]["name"], port["containerPort"])
        for port in container(docs)["ports"]
    }
    for (kind, name), doc in docs.items():
        if kind == "Service":
            ports |= {("service", name, port["port"]) for port in doc["spec"]["ports"]}
    forwards = SKAFFOLD["portForward"]
    assert {(forward["resourceType"], forward["resourceName"], forward["port"]) for forward in forwards} <= ports
    assert {(forward["namespace"], forward["localPort"]) for forward in forwards} == {
        (RELEASE["namespace"], port) for port in (5080, 8080)
    }


def test_three_nodes_fit_on_one_machine():
    pod = stateful_set(documents({**VALUES, "replicas": 3}))["spec"]["template"]["spec"]
    assert {constraint["whenUnsatisfiable"] for constraint in pod["topologySpreadConstraints"]} == {"ScheduleAnyway"}


def test_development_settings_are_valid(server: Server) -> None:
    file = deployed()["ConfigMap", "corndogs-settings"]["data"]["settings.toml"]
    apply = [BINARY, "settings", "apply", "-", "-a", f"127.0.0.1:{server.port}"]
    subprocess.run(apply, input=file, text=True, env=environment(), check=True, timeout=PATIENCE)


def test_server_accepts_the_development_token_and_options(start, tmp_path):
    (tmp_path / "access.toml").write_text(VALUES["access"]["rules"], encoding="utf-8")
    options = [f"--{name}={value}" for name, value in VALUES["options"].items()]
    server = start("--access", str(tmp_path / "access.toml"), *options)
    submit = [BINARY, "task", "submit", "-q", "greetings", "--payload", "hello", "-a", f"127.0.0.1:{server.port}"]
    subprocess.run(submit, env=environment(CORNDOGS_TOKEN_FILE=str(DEV / "token")), check=True, timeout=PATIENCE)
    assert f"`{(DEV / 'token').read_text(encoding='utf-8').strip()}`" in (DEV / "README.md").read_text(encoding="utf-8")
