version: 2
updates:
  # One pull request for all modules: examples/integrations and test/compose build against the main one, so their versions
  # move together.
  - package-ecosystem: gomod
    directories: [/, /deploy, /examples/integrations, /test/compose]
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
    groups:
      go: {patterns: ["*"]}
  - package-ecosystem: pip
    directory: /.ci/packages
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
    groups:
      python: {patterns: ["*"]}
  # One pull request, because the tarball must be built with the compiler of its tests.
  - package-ecosystem: npm
    directories: [/.ci/packages, /.ci/bun, /clients/typescript]
    versioning-strategy: increase-if-necessary
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
    groups:
      npm: {patterns: ["*"]}
  # The Dockerfile has the only pin of Go: the workflows read it from there.
  - package-ecosystem: docker
    directory: /
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/go]
    schedule: {interval: weekly}
    commit-message: {prefix: ci}
    groups:
      actions: {patterns: ["*"]}
