project:
  name: payments
  packages:
    payments:
      actions:
        charge:
          function: charge.js
          annotations: { final: true }
          inputs:
            balances: { debit: 20, credit: 500 }
        pay:
          function: pay.js
          conductor: true
          # Keeps callers from claiming that a card was charged. The result of a step still overrides the input.
          annotations: { final: true }
          inputs:
            charged: false
