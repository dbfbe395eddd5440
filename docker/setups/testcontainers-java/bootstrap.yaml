superusers: []
auto_create_topics_enabled: true
