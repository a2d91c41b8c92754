project:
  name: meetup
  packages:
    meetup:
      actions:
        signup:
          function: signup.js
          # This also keeps visitors from overriding the inputs.
          web: true
          annotations: { web-strict: true }
          inputs:
            event: Rust meetup
