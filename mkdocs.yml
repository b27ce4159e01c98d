# The documentation site: see docs/development/documentation.md.
site_name: wdrip
site_description: Self-managed Kubernetes clusters on Alibaba Cloud
site_dir: build/site
hooks: [hack/site_hooks.py]

theme:
  name: material
  # Google Fonts cannot be reached from China.
  font: false
  icon: {logo: material/water}
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: indigo}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: indigo}
  features: [content.code.copy, navigation.footer, navigation.tabs, search.highlight]
extra_css: [site.css]
extra:
  mermaid: !ENV [WDRIP_MERMAID, ""]

plugins:
  - search:
      # jieba puts U+200B between Chinese words. The default pipeline would trim Chinese characters away.
      separator: '[\s\u200b\-,:;!?=\[\]()"`/、。，：；？！（）]+|\.(?!\d)'
      pipeline: [stopWordFilter]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - {name: mermaid, class: mermaid, format: !!python/name:pymdownx.superfences.fence_code_format ""}
  - sane_lists
  - toc:
      permalink: true
      # The same anchors as on GitHub.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

# The Chinese navigation is derived from `nav`.
not_in_nav: |
  /zh/

# `FOLDER/*` stands for the folder's pages that are not listed by name.
nav:
  - Home: index.md
  - Get started:
      - get-started/tutorial.md
      - get-started/install.md
      - get-started/*
  - Tasks:
      - tasks/back-up.md
      - tasks/undo-a-deletion.md
      - tasks/recover.md
      - tasks/scale.md
      - tasks/upgrading-kubernetes.md
      - tasks/running.md
      - tasks/upgrading-wdrip.md
      - tasks/*
      # Installed alerts link to this path.
      - operations/runbook.md
  - Concepts:
      - concepts/architecture.md
      - concepts/*
      - concepts/glossary.md
  - Reference:
      - reference/commands.md
      - reference/configuration.md
      - reference/*
      # Generated from CHANGELOG.md.
      - release-notes.md
      - Clusters: [reference/clusters/lifecycle.md, reference/clusters/*]
      - Node pools: [reference/pools/node-pools.md, reference/pools/*]
      - Machines: [reference/machines/*]
      - Changes and upgrades: [reference/changes/changing-a-cluster.md, reference/changes/upgrades.md, reference/changes/*]
      - Healing: [reference/healing/healing.md, reference/healing/*]
      - Backup and recovery: [reference/backup/backup.md, reference/backup/*]
      - Troubleshooting: [reference/troubleshooting/status.md, reference/troubleshooting/*]
      - Running wdrip: [reference/deployment/*]
  - Development:
      - development/extending.md
      - development/testing.md
      - development/*
