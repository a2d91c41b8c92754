project:
  name: sensors
  packages:
    sensors:
      actions:
        convert:
          function: convert.py
        alert:
          function: alert.js
      triggers:
        temperature:
          # These are defaults, which an event can override.
          inputs:
            limit: 8
      rules:
        convert-reading:
          trigger: temperature
          action: convert
        alert-on-reading:
          trigger: temperature
          action: alert
