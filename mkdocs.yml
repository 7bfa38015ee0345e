# The manual's site; tools/manual/README.md describes how to build it. Pages take their titles from their first heading.
site_name: Corndogs
site_description: >-
  Corndogs is a background job server in a single binary. It needs no database or message broker, and runs on one
  machine or as a replicated cluster.
# If this is set, the links in llms.txt are absolute.
site_url: !ENV [MANUAL_SITE_URL, ""]
site_dir: target/manual
hooks:
  - tools/manual/site/hooks.py

extra:
  # Not `repo_url`, with which the theme would call GitHub's API from each page.
  repository: !ENV [MANUAL_REPOSITORY_URL, ""]

theme:
  name: material
  # The theme would load its fonts from Google.
  font: false
  features:
    - content.code.copy
    - navigation.footer
    - navigation.top
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
    - media: "(prefers-color-scheme: dark)"
      scheme: slate

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc:
      permalink: true
      toc_depth: 3

plugins:
  - search:
      separator: '[\s\-.,:;!?=/()\[\]{}"''`]+|&\w+;'
      pipeline: [stemmer, stopWordFilter, trimmer]
      fields:
        # With the default of 1,000, one word in a heading would outweigh all words in a text.
        title: { boost: 4 }

# With --strict, these warnings fail the build.
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Getting started:
      - README.md
      - tutorial.md
      - concepts.md
      - operations/production-checklist.md
  - Guides:
      - guides/submitting-tasks.md
      - guides/workers.md
      - guides/pipelines.md
      - guides/results.md
      - guides/retries.md
      - guides/task-logs.md
      - guides/schedules.md
      - guides/managing-tasks.md
      - guides/queues.md
      - guides/rate-limits.md
      - guides/fair-scheduling.md
      - guides/workflows.md
      - guides/durable-steps.md
      - guides/step-failures.md
      - guides/step-messages.md
      - guides/batch-handlers.md
      - guides/http-push.md
      - guides/outbox.md
      - guides/outbox-orms.md
      - guides/http-api.md
  - Python:
      - python/README.md
      - python/production.md
      - python/django-tasks.md
      - python/flask-and-fastapi.md
      - python/celery.md
      - python/celery-porting.md
      - Python client library: clients/python/README.md
  - TypeScript:
      - typescript/README.md
      - typescript/steps-and-batches.md
      - typescript/nestjs.md
      - typescript/bullmq.md
      - TypeScript client library: clients/typescript/README.md
  - Go:
      - go/README.md
      - go/steps-and-batches.md
      - go/river-and-asynq.md
      - Go client library: clients/go/README.md
  - Ruby:
      - guides/sidekiq.md
      - Development of the gem: clients/ruby/README.md
  - Rust:
      - Rust client library: clients/rust/README.md
  - Operations:
      - operations/install.md
      - statefulset/README.md
      - cluster/README.md
      - operations/configuration.md
      - operations/settings-file.md
      - operations/high-availability.md
      - operations/monitoring.md
      - operations/dashboard.md
      - operations/notifications.md
      - operations/alerts.md
      - operations/tracing.md
      - operations/scaling.md
      - operations/autoscaling.md
      - operations/security.md
      - operations/authentication.md
      - operations/single-sign-on.md
      - operations/tls.md
      - operations/proxies.md
      - operations/backups.md
      - operations/disaster-recovery.md
      - operations/upgrades.md
      - operations/capacity.md
      - operations/troubleshooting.md
      - operations/import.md
  - Reference:
      - reference/commands.md
      - reference/options.md
      - reference/api.md
      - reference/metrics.md
      - reference/errors.md
      - reference/limits.md
      - rules/attempts.md
      - rules/queues.md
      - rules/workflows.md
      - rules/integrations.md
      - rules/permissions.md
      - rules/connections.md
      - rules/incidents.md
      - rules/resources.md
      - rules/recovery.md
      - rules/installation.md
      - rules/chart.md
      - CHANGELOG.md
  - Design:
      - design/guarantees.md
      - design/performance.md
      - ARCHITECTURE.md
      - design/worker-stream.md
      - design/storage.md
      - design/corruption-detection.md
      - tests/README.md
  - Writing a client:
      - guides/grpc.md
      - proto/worker-protocol.md
      - proto/step-order.md
      - proto/records.md
