// TLS and SCRAM settings from the variables that security/clients/README.md lists. Without them there are none.
'use strict'

const fs = require('node:fs')

const { COMPAT_TLS_CA, COMPAT_SASL_MECHANISM, COMPAT_SASL_USER, COMPAT_SASL_PASSWORD } = process.env

/** @type {Partial<import('kafkajs').KafkaConfig>} */
module.exports = COMPAT_TLS_CA
  ? {
      ssl: { ca: [fs.readFileSync(COMPAT_TLS_CA, 'utf8')] },
      sasl: { mechanism: COMPAT_SASL_MECHANISM.toLowerCase(), username: COMPAT_SASL_USER, password: COMPAT_SASL_PASSWORD },
      // How long before its end a login is renewed. The default of 10 s is longer than the tests' logins last.
      reauthenticationThreshold: 1000,
    }
  : {}
