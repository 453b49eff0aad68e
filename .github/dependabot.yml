version: 2
updates:
  # One pull request for all modules: examples/integrations builds against the main one, so their versions move together.
  - package-ecosystem: gomod
    directories: [/, /deploy, /examples/integrations]
    schedule: {interval: weekly}
    commit-message: {prefix: deps}
    groups:
      go: {patterns: ["*"]}
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: weekly}
    commit-message: {prefix: ci}
    groups:
      actions: {patterns: ["*"]}
