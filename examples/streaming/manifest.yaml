project:
  name: live
  packages:
    live:
      actions:
        countdown:
          function: countdown.js
          web: true
          annotations: { web-strict: true }
        report:
          function: report.py
          web: true
          annotations: { web-strict: true }
          limits:
            # The timeout covers the whole stream, including the time that a slow client takes.
            timeout: 300000
