package main

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// clientHost differs from the nodes' address, so that ACLs with a host show whether forwarding keeps the client's.
const clientHost = "127.0.0.2"

const iterations = 4096

// All users share one password, which is new in each run.
var (
	salt           = []byte(rand.Text())
	saltedPassword = must(pbkdf2.Key(sha256.New, rand.Text(), salt, iterations, sha256.Size))
	formatter      = kmsg.NewRequestFormatter(kmsg.FormatterClientID("matrix"))
)

// conn sends one request at a time, at exactly the request's version.
type conn struct {
	net.Conn
	correlation int32
}

func dial(address string) *conn {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(clientHost)}, Timeout: 10 * time.Second}
	return &conn{Conn: must(dialer.Dial("tcp", address))}
}

// call returns the response's body. Produce with acks=0 has none, so an empty Fetch then tests the connection.
func (c *conn) call(request kmsg.Request) ([]byte, error) {
	c.correlation++
	check(c.SetDeadline(time.Now().Add(15 * time.Second)))
	if _, err := c.Write(formatter.AppendRequest(nil, request, c.correlation)); err != nil {
		return nil, err
	}
	if produce, ok := request.(*kmsg.ProduceRequest); ok && produce.Acks == 0 {
		time.Sleep(50 * time.Millisecond)
		_, err := c.call(&kmsg.FetchRequest{Version: 4, ReplicaID: -1})
		return nil, err
	}
	var size uint32
	if err := binary.Read(c, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(c, frame); err != nil {
		return nil, err
	}
	if got := int32(binary.BigEndian.Uint32(frame)); got != c.correlation {
		die("%s: correlation id %d, expected %d", kmsg.NameForKey(request.Key()), got, c.correlation)
	}
	if request.IsFlexible() && request.Key() != int16(kmsg.ApiVersions) {
		return frame[5:], nil
	}
	return frame[4:], nil
}

// ask is for requests that must be answered.
func (c *conn) ask(request kmsg.Request) kmsg.Response {
	body, err := c.call(request)
	response := request.ResponseKind()
	if err == nil {
		err = response.ReadFrom(body)
	}
	if err != nil {
		die("%s v%d: %v", kmsg.NameForKey(request.Key()), request.GetVersion(), err)
	}
	return response
}

// login opens a connection and authenticates with SCRAM-SHA-256.
func login(address, user string) *conn {
	c := dial(address)
	c.ask(&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "SCRAM-SHA-256"})
	exchange := func(message string) string {
		request := &kmsg.SASLAuthenticateRequest{Version: 1, SASLAuthBytes: []byte(message)}
		response := c.ask(request).(*kmsg.SASLAuthenticateResponse)
		if response.ErrorCode != 0 {
			die("the login of %s failed with error %d", user, response.ErrorCode)
		}
		return string(response.SASLAuthBytes)
	}
	first := "n=" + user + ",r=" + rand.Text()
	challenge := exchange("n,," + first)
	nonce, _, _ := strings.Cut(challenge, ",")
	final := "c=biws," + nonce
	proof := sign(saltedPassword, "Client Key")
	stored := sha256.Sum256(proof)
	subtle.XORBytes(proof, proof, sign(stored[:], first+","+challenge+","+final))
	exchange(final + ",p=" + base64.StdEncoding.EncodeToString(proof))
	return c
}

func sign(key []byte, message string) []byte {
	mac := hmac.New(sha256.New, key)
	fmt.Fprint(mac, message)
	return mac.Sum(nil)
}
