const { capitalize } = require('./text');

exports.main = ({ greeting, name }) => ({ text: `${capitalize(greeting)}, ${capitalize(name)}` });
