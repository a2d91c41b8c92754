exports.main = ({ text }) => ({ statusCode: 201, headers: { 'X-Length': text.length }, body: { text } });
