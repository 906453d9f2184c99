name: tests/run
description: Runs tests/run, with the tools and builds of earlier runs.
inputs:
  arguments:
    description: The arguments of tests/run.
    default: ""

runs:
  using: composite
  steps:
    # Without it, Kubernetes, Helm and cargo-nextest would be compiled.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    # Not the data of a Docker engine, and no kubeconfig.
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/hcube/bin
          ~/.cache/hcube/conda
          ~/.cache/hcube/kind/bin
          ~/.cache/hcube/kind/conda
          ~/.cache/hcube/target
          ~/.cargo/registry
        key: tests-${{ hashFiles('Cargo.*', 'rust-toolchain.toml', 'tests/kind/programs*') }}-${{ github.job }}
        restore-keys: tests-
    # As root, because tests that create network namespaces and file systems fail otherwise.
    - shell: bash
      env:
        ARGUMENTS: ${{ inputs.arguments }}
      run: |
        read -ra arguments <<<"$ARGUMENTS"
        sudo --preserve-env env "PATH=$PATH" tests/run "${arguments[@]}"
        sudo chown -R "$USER" ~/.cache/hcube ~/.cargo
