project:
  name: live
  packages:
    live:
      actions:
        countdown:
          function: countdown.js
          web: true
        report:
          function: report.py
          web: true
          limits:
            # The timeout covers the whole stream, including the time that a slow client takes.
            timeout: 300000
