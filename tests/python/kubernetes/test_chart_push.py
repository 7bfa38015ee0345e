"""The chart's HTTP push workers."""

import pytest
from chart import documents, render
from kubernetes_validate import validate

URL = "http://web.shop.svc/tasks"


def test_worker_reaches_the_nodes_with_only_its_own_credentials() -> None:
    mail = {"url": URL, "signingSecret": "key", "headersSecret": "api", "timeoutSeconds": 60, "replicas": 0}
    docs = documents(
        {
            "pushWorkers": {"mail": mail, "other": {"url": URL, "queues": ["a,b", "c"]}, "removed": None},
            "tls": {"certificates": "existing"},
            "networkPolicy": {"clients": [{"podSelector": {"matchLabels": {"app": "web"}}}]},
        }
    )
    first, other = (doc for (kind, _), doc in docs.items() if kind == "Deployment")
    for deployment in (first, other):
        validate(deployment, "1.33", strict=True)
    assert first["spec"]["replicas"] == 0 and "replicas" not in other["spec"]
    assert first["spec"]["selector"] != other["spec"]["selector"]
    assert {"--queue=a,b", "--queue=c"} <= set(other["spec"]["template"]["spec"]["containers"][0]["args"])

    labels, pod = (first["spec"]["template"]["metadata"]["labels"], first["spec"]["template"]["spec"])
    [container] = pod["containers"]
    assert container["args"][:8] == ["work", "--post", URL, "--jobs", "10", "--timeout", "60s", "--queue=mail"]
    assert pod["terminationGracePeriodSeconds"] > 60
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    files = {f"{mounts[volume['name']]}/{item['path']}" for volume in pod["volumes"] for item in volume["secret"]["items"]}
    settings = [*container["args"], *(variable["value"] for variable in container["env"])]
    assert files == {setting for setting in settings if setting.startswith("/")} and len(files) == 4

    assert not docs["Service", "corndogs"]["spec"]["selector"].items() <= labels.items()
    rules = docs["NetworkPolicy", "corndogs"]["spec"]["ingress"]
    allowed = [
        rule["ports"] for rule in rules for peer in rule.get("from", []) if peer["podSelector"]["matchLabels"].items() <= labels.items()
    ]
    assert allowed == [[{"port": "grpc"}]]


@pytest.mark.parametrize("workers", [{"mail": {"url": "web/tasks"}}, {"mail": {"url": URL, "queue": "a"}}, {"Mail_1": {"url": URL}}])
def test_invalid_worker_is_rejected(workers: dict[str, object]) -> None:
    assert "schema" in render({"pushWorkers": workers}, check=False).stderr
