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
          annotations:
            # A web request or an event cannot claim that a card was `charged`.
            conductor-inputs: [amount, cards]
