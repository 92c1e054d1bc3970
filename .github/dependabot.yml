# The workflows pin each action by commit. Dependabot updates the commit and the version in the comment beside it.
version: 2
updates:
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: weekly
    # A compromised release of an action is usually withdrawn within days.
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ['*']
