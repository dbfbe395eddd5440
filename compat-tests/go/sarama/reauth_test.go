//go:build secured

package compat

import (
	"testing"
	"time"
)

// TestTxnOutlivesLogin is for security/clients, where a login lasts 3 s. One transaction is busy for longer than
// that, and then idle for longer.
func TestTxnOutlivesLogin(t *testing.T) {
	topic := topic(t, bootstrap, "commit", 1)
	one := transactional(t, bootstrap, unique("commit"), deadline)
	values := numbered("busy-", 120)
	must(t, one.BeginTxn())
	for _, value := range values {
		must(t, send(one, topic, value))
		time.Sleep(50 * time.Millisecond)
	}
	time.Sleep(4500 * time.Millisecond)
	must(t, send(one, topic, "after"))
	must(t, commit(one))
	equal(t, readAll(t, bootstrap, topic)[topic], append(values, "after"))
}
