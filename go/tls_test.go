package pinion

// The shared suite tests TLS with a secure cluster. These tests have the certificates that
// `pinion cert` does not make.

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// issue signs a certificate for a store, after a change. Without an issuer it makes an authority.
func issue(issuer *tls.Certificate, change func(*x509.Certificate)) *tls.Certificate {
	public, private, _ := ed25519.GenerateKey(rand.Reader)
	store := pkix.Name{Organization: []string{"c"}, OrganizationalUnit: []string{"pinion-store"}}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		Subject:      store,
		IPAddresses:  []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().Add(time.Hour),
	}
	if issuer == nil {
		template.IsCA, template.BasicConstraintsValid = true, true
		template.Subject = pkix.Name{CommonName: "authority"}
		issuer = &tls.Certificate{Leaf: template, PrivateKey: private}
	} else {
		change(template)
	}
	signer := issuer.PrivateKey
	der := must(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, public, signer))
	leaf := must(x509.ParseCertificate(der))
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private, Leaf: leaf}
}

func unchanged(*x509.Certificate) {}

func expire(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }

func (f fixture) writeFolder(folder string, authority, own *tls.Certificate) {
	for name, block := range map[string]*pem.Block{
		"ca.crt":  {Type: "CERTIFICATE", Bytes: authority.Leaf.Raw},
		"tls.crt": {Type: "CERTIFICATE", Bytes: own.Leaf.Raw},
		"tls.key": {Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(own.PrivateKey))},
	} {
		f.ok(os.WriteFile(filepath.Join(folder, name), pem.EncodeToMemory(block), 0o600))
	}
}

func serveHandshakes(t *testing.T, certificate *tls.Certificate) string {
	config := &tls.Config{Certificates: []tls.Certificate{*certificate}}
	listener := must(tls.Listen("tcp", "127.0.0.1:0", config))
	t.Cleanup(func() { listener.Close() })
	go func() {
		for socket, err := listener.Accept(); err == nil; socket, err = listener.Accept() {
			socket.(*tls.Conn).Handshake()
			socket.Close()
		}
	}()
	return listener.Addr().String()
}

func TestOnlyAStoreOfTheClusterIsTrusted(t *testing.T) {
	f, folder, authority := newFixture(t), t.TempDir(), issue(nil, nil)
	f.writeFolder(folder, authority, issue(authority, unchanged))
	for words, certificate := range map[string]*tls.Certificate{
		"is not a store's": issue(authority, func(c *x509.Certificate) {
			c.Subject.OrganizationalUnit = []string{"pinion-client"}
		}),
		`of the cluster "d"`: issue(authority, func(c *x509.Certificate) {
			c.Subject.Organization = []string{"d"}
		}),
		"is not for the host": issue(authority, func(c *x509.Certificate) { c.IPAddresses = nil }),
		"is not valid now":    issue(authority, expire),
		"no authority in":     issue(issue(nil, nil), unchanged),
	} {
		client := must(New([]string{serveHandshakes(t, certificate)}, WithCerts(folder)))
		err := f.fails(errorOf(client.Get(within(t, patience), "key")), ErrTLS)
		if client.Close(); !strings.Contains(err.Error(), words) {
			t.Errorf("%q lacks %q", err, words)
		}
	}
}

func TestAStoreWithoutTLSIsUsedOnlyIfTheFolderAllowsIt(t *testing.T) {
	f, folder, authority := newFixture(t), t.TempDir(), issue(nil, nil)
	f.writeFolder(folder, authority, issue(authority, unchanged))
	client := connect(t, WithCerts(folder), WithToken("token"))
	f.eventually(func() bool {
		err := errorOf(client.Get(within(t, 200*time.Millisecond), "key"))
		f.equal(err != nil, true)
		return strings.Contains(err.Error(), "speaks no TLS")
	})
	// The next connection reads the folder again.
	f.ok(os.WriteFile(filepath.Join(folder, "allow-plain"), nil, 0o600))
	f.eventually(func() bool { return errorOf(client.Get(background, "key")) == nil })
}

func TestAnExpiredOrMismatchedOwnCertificateIsReported(t *testing.T) {
	f, folder, authority := newFixture(t), t.TempDir(), issue(nil, nil)
	mismatched := issue(authority, unchanged)
	mismatched.PrivateKey = authority.PrivateKey
	for words, own := range map[string]*tls.Certificate{
		"tls.crt has expired": issue(authority, expire), "tls.key is not the": mismatched,
	} {
		f.writeFolder(folder, authority, own)
		err := f.fails(errorOf(New([]string{address}, WithCerts(folder))), ErrTLS)
		f.equal(strings.Contains(err.Error(), words), true)
	}
}
