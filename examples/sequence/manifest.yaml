project:
  name: orders
  packages:
    orders:
      inputs:
        prices: { coffee: 350, bagel: 275 }
      actions:
        validate:
          function: validate.js
        price:
          function: price.py
        receipt:
          function: receipt.js
      sequences:
        checkout:
          actions: validate, price, receipt
