name: Set up the runner
description: Installs the prerequisites of the make targets. The runner already has rustup, Docker and Helm.
runs:
  using: composite
  steps:
    - name: Free disk space for images and clusters
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      shell: bash
    - name: Install the keys that verify the Debian base image
      run: sudo apt-get update && sudo dev/install-packages debian-archive-keyring
      shell: bash
    - uses: actions/setup-go@v6
      with:
        go-version-file: dev/addons/go.mod
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
