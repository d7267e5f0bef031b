# The documentation site. `make docs` builds it, and `make docs-serve` previews it.
site_name: Backlot
site_description: One Kubernetes operator for all your databases
site_dir: target/site
use_directory_urls: false
exclude_docs: |
  /engines/names.yaml
  /reference/metrics.yaml
# Adds pages from outside docs/, rewrites links and builds the navigation.
hooks: [dev/docs/hooks.py]

extra:
  # With `repo_url`, every page would send requests to the GitHub API.
  repository: https://github.com/backlot-dev/backlot

theme:
  name: material
  # The site loads nothing from other hosts.
  font: false
  icon: {logo: material/database}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.tabs
    - search.highlight
extra_css: [site.css]

plugins:
  - search:
      # Also splits field paths such as spec.storage.size.
      separator: '[\s\-,:!=\[\]()"`/]+|\.(?!\d)'
      # No stemmer: queries are not stemmed, so it would hide words such as "failover".
      pipeline: [stopWordFilter, trimmer]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - tables
  - toc: {permalink: true, toc_depth: 3}

# --strict turns these warnings into errors.
validation:
  absolute_links: warn
  anchors: warn
  omitted_files: warn
  unrecognized_links: warn
