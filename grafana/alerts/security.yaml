# Prometheus alert rules: logins, ACLs and certificates. docs/security.md tells what the metrics mean.
#
# The two counters appear with their first event, which increase() does not see. So a series that was not there ten minutes ago
# counts with its whole value, if its node was scraped then: otherwise a new Prometheus would report old events.
groups:
  - name: katomic-security
    rules:
      - alert: KatomicLoginsFail
        # A person mistypes a password a few times. A client with a wrong one keeps trying.
        expr: >-
          sum by (job) (
          (katomic_logins_total{result="failed"} unless last_over_time(katomic_logins_total{result="failed"}[1h] offset 10m))
          and on (job, instance) up offset 10m
          or increase(katomic_logins_total{result="failed"}[10m])) > 10
        labels:
          severity: warning
        annotations:
          summary: "{{ $value | humanize }} logins to {{ $labels.job }} failed in ten minutes"
          description: >-
            The nodes' logs name the user, the address and the reason under "a login failed". One known client: it has an old password or
            an invalid token. Every OAUTHBEARER client: check that the nodes reach the issuer's keys. Many names or unknown addresses:
            somebody guesses passwords, so block the address and set max.connection.creation.rate.
      - alert: KatomicAclDenials
        expr: >-
          sum by (job, resource, operation) (
          (katomic_acl_denials_total unless last_over_time(katomic_acl_denials_total[1h] offset 10m))
          and on (job, instance) up offset 10m
          or increase(katomic_acl_denials_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "The ACLs of {{ $labels.job }} denied {{ $labels.operation }} on a {{ $labels.resource }} in the last ten minutes"
          description: >-
            The nodes' logs name the principal, its address and the resource. Compare them with `katomic acl list`. If the client should
            have the right, grant it with `katomic acl create`. If not, find out who uses that login. With katomic.acl.audit the request
            was served, and will be refused once the audit is off.
      - alert: KatomicCertificateExpiresSoon
        expr: (katomic_tls_certificate_expiry_timestamp_seconds - time() > 0) < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Replace the certificate and key files. The node loads them within 10 s, without a restart. If they were replaced already, see
            whether KatomicCertificateReloadFailed fires.
      - alert: KatomicCertificateExpired
        expr: time() - katomic_tls_certificate_expiry_timestamp_seconds >= 0
        labels:
          severity: critical
        annotations:
          summary: "The certificate of listener {{ $labels.listener }} on {{ $labels.instance }} expired {{ $value | humanizeDuration }} ago"
          description: >-
            New connections fail, and open ones go on. Replace the certificate and key files; the node loads them within 10 s. If the
            listener is rpc, restart no node until then, because it could not connect to the others again.
      - alert: KatomicCertificateReloadFailed
        # A certificate and its key are not replaced at the same instant.
        expr: katomic_tls_reload_failed == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The new certificate files of listener {{ $labels.listener }} on {{ $labels.instance }} are invalid"
          description: >-
            The node still uses the old ones, but would not start with these. Its log has the reason, such as a key that does not belong to
            the certificate, or a file that it cannot read. Correct the files before the next restart.
