project:
  name: exports
  packages:
    reports:
      actions:
        export:
          function: export.js
          limits:
            timeout: 300000
