enable_sasl: true
superusers: [chief]
admin_api_require_auth: true
audit_enabled: true
auto_create_topics_enabled: true
data_transforms_enabled: true
retention_local_strict: true
