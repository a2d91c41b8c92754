project:
  name: library
  packages:
    default:
      actions:
        books:
          function: books.js
          web: true
          annotations:
            # Only the gateway gets this secret, so nobody can bypass the API's policies through the action's own URL.
            require-whisk-auth: $SECRET
