project:
  name: library
  config: swagger.json
  packages:
    default:
      actions:
        books:
          function: books.js
          web: true
