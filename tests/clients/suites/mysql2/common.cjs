// What the tests connect with, in place of their own: that needs files which mysql2 has no more.
const mysql = require("../index.js");

const address = {
  host: process.env.VT_HOST,
  port: Number(process.env.VT_PORT),
  user: process.env.VT_USER,
  password: process.env.VT_PASSWORD,
  database: "test",
};

exports.SqlString = mysql;
exports.createConnection = (options) => mysql.createConnection({ ...address, ...options });
exports.createPool = () => mysql.createPool(address);
exports.useTestDb = () => {};
