project:
  name: payments
  packages:
    payments:
      actions:
        charge:
          function: charge.js
          inputs:
            balances: { debit: 20, credit: 500 }
        pay:
          function: pay.js
          conductor: true
          inputs:
            charged: false
