project:
  name: meetup
  packages:
    meetup:
      actions:
        signup:
          function: signup.js
          # This also keeps visitors from overriding the inputs.
          web: true
          inputs:
            event: Rust meetup
