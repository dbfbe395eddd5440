package compat

import (
	"crypto/tls"
	"crypto/x509"
	"os"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// secure adds TLS and SCRAM from the variables that security/clients/README.md lists. Without them it does nothing.
func secure(config *sarama.Config) {
	file := os.Getenv("COMPAT_TLS_CA")
	if file == "" {
		return
	}
	authority, err := os.ReadFile(file)
	if err != nil {
		panic(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	config.Net.TLS.Enable = true
	config.Net.TLS.Config = &tls.Config{RootCAs: roots}

	sasl := &config.Net.SASL
	sasl.Enable = true
	sasl.Mechanism = sarama.SASLMechanism(os.Getenv("COMPAT_SASL_MECHANISM"))
	sasl.User, sasl.Password = os.Getenv("COMPAT_SASL_USER"), os.Getenv("COMPAT_SASL_PASSWORD")
	hash := scram.SHA256
	if sasl.Mechanism == sarama.SASLTypeSCRAMSHA512 {
		hash = scram.SHA512
	}
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramExchange{hash: hash} }
}

// scramExchange is one login. sarama leaves SCRAM itself to the application.
type scramExchange struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (e *scramExchange) Begin(user, password, authorizationID string) error {
	client, err := e.hash.NewClient(user, password, authorizationID)
	if err == nil {
		e.ClientConversation = client.NewConversation()
	}
	return err
}
