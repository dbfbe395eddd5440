enable_sasl: true
admin_api_require_auth: true
superusers:
  - admin
