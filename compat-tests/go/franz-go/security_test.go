package compat

import (
	"crypto/tls"
	"crypto/x509"
	"os"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// security returns TLS and SCRAM options from the variables that security/clients/README.md lists. Without them
// there are none.
func security(t *testing.T) []kgo.Opt {
	t.Helper()
	file := os.Getenv("COMPAT_TLS_CA")
	if file == "" {
		return nil
	}
	authority, err := os.ReadFile(file)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	login := scram.Auth{User: os.Getenv("COMPAT_SASL_USER"), Pass: os.Getenv("COMPAT_SASL_PASSWORD")}
	mechanism := login.AsSha256Mechanism()
	if os.Getenv("COMPAT_SASL_MECHANISM") == "SCRAM-SHA-512" {
		mechanism = login.AsSha512Mechanism()
	}
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(mechanism)}
}
