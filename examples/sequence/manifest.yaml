project:
  name: orders
  packages:
    orders:
      inputs:
        prices: { coffee: 350, bagel: 275 }
      actions:
        validate:
          function: validate.js
          # Keeps web requests and webhooks from replacing the prices. Later steps get only what this one returns.
          annotations: { final: true }
        price:
          function: price.py
        receipt:
          function: receipt.js
      sequences:
        checkout:
          actions: validate, price, receipt
