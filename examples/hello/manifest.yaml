project:
  name: hello
  packages:
    hello:
      actions:
        greet:
          function: greet.js
          runtime: nodejs:default
