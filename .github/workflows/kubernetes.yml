# Tests the image, the development loop and the chart on kind.
name: kubernetes
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: kubernetes-${{ github.event.pull_request.number || github.sha }}
  cancel-in-progress: true
jobs:
  kind:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      KUBECONFIG: ${{ github.workspace }}/target/kubeconfig
      SKAFFOLD_VERSION: v2.21.0
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade test installs the chart of an earlier commit.
          fetch-depth: 0
      - uses: actions/setup-python@v6
        with:
          # The pinned grpcio-tools and numpy have no wheels for later versions.
          python-version: "3.13"
      - uses: azure/setup-helm@v5
        with:
          version: v4.2.0
      - name: Install Skaffold
        run: |
          curl -fsSL -o "$RUNNER_TEMP/skaffold" "https://storage.googleapis.com/skaffold/releases/$SKAFFOLD_VERSION/skaffold-linux-amd64"
          sudo install "$RUNNER_TEMP/skaffold" /usr/local/bin/
      - uses: helm/kind-action@v1.14.0
        with:
          config: statefulset/dev/kind.yaml
          cluster_name: corndogs
      - name: Build the image and install the development values
        run: skaffold run --tag ci
      - run: helm test corndogs --namespace corndogs --logs
      - name: Test the chart against the control plane
        run: CORNDOGS_TEST_KUBECONFIG="$KUBECONFIG" tests/kubernetes.sh
      - name: Test the chart under load
        run: |
          # Skaffold has loaded the image only under its id.
          kind load docker-image corndogs:ci --name corndogs
          CORNDOGS_TEST_KUBECONFIG="$KUBECONFIG" CORNDOGS_TEST_IMAGE=corndogs:ci tests/kubernetes.sh
      - if: failure()
        run: kind export logs "$RUNNER_TEMP/logs" --name corndogs
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: kind-logs
          path: ${{ runner.temp }}/logs
