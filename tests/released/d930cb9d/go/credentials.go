package pinion

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	fileBytesMax = 1 << 20
	noToken      = "is no token: `pinion token create` makes one"
)

var tokenForm = regexp.MustCompile(`^[!-~]{1,512}$`)

// credentials is a client's folder of certificates, and its token. No error shows the token.
type credentials struct {
	folder string
	token  string

	mu sync.Mutex
	// Nil for a client without TLS.
	identity *identity
	warning  string
}

// An identity is what the folder had when it was read.
type identity struct {
	authorities *x509.CertPool
	// Nil without tls.crt.
	own         *tls.Certificate
	token       string
	allowsPlain bool
}

func newCredentials(folder, token, tokenSource string) (*credentials, *Error) {
	c := &credentials{token: strings.TrimSpace(token)}
	switch {
	case token != "" && !tokenForm.MatchString(c.token):
		return nil, invalid("%s %s", tokenSource, noToken)
	case token != "" && folder == "":
		return nil, invalid("%s is set, but a token is sent only over TLS: give a folder with the "+
			"cluster's ca.crt to WithCerts or as PINION_CERTS", tokenSource)
	case folder == "":
		return c, nil
	}
	absolute, failure := filepath.Abs(folder)
	if failure != nil {
		return nil, newError(ErrTLS, "%s cannot be found: %v", folder, failure)
	}
	var err *Error
	c.folder = absolute
	c.identity, err = c.load()
	return c, err
}

// reload reads the folder again. It returns nil for a client without TLS.
func (c *credentials) reload() (*identity, *Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.identity == nil {
		return nil, nil
	}
	fresh, err := c.load()
	switch {
	case err == nil:
		c.identity, c.warning = fresh, ""
	case c.identity.own != nil && wrongTime(c.identity.own.Leaf) != "":
		return nil, err
	case c.warning != err.message:
		// A folder that is being changed may be wrong for a moment.
		c.warning = err.message
		log.Printf("pinion: the earlier certificates stay in use: %s", err.message)
	}
	return c.identity, nil
}

func (c *credentials) load() (*identity, *Error) {
	authorities, _, err := c.certificates("ca.crt")
	if err != nil {
		return nil, err
	}
	loaded := &identity{authorities: x509.NewCertPool(), token: c.token}
	loaded.allowsPlain = c.has("allow-plain")
	for _, authority := range authorities {
		loaded.authorities.AddCert(authority)
	}
	if c.has("tls.crt") {
		if loaded.own, err = c.loadOwn(); err != nil {
			return nil, err
		}
	}
	if loaded.token == "" && c.has("token") {
		content, err := c.read("token")
		if err != nil {
			return nil, err
		}
		if loaded.token = strings.TrimSpace(string(content)); !tokenForm.MatchString(loaded.token) {
			return nil, c.wrong("token", noToken)
		}
	}
	return loaded, nil
}

func (c *credentials) loadOwn() (*tls.Certificate, *Error) {
	chain, chainText, err := c.certificates("tls.crt")
	if err != nil {
		return nil, err
	}
	if why := wrongTime(chain[0]); why != "" {
		return nil, c.wrong("tls.crt", why)
	}
	keyText, err := c.read("tls.key")
	if err != nil {
		return nil, err
	}
	own, failure := tls.X509KeyPair(chainText, keyText)
	if failure != nil {
		why := "is not the private key of tls.crt, in PEM form and not encrypted: "
		return nil, c.wrong("tls.key", why+failure.Error())
	}
	own.Leaf = chain[0]
	return &own, nil
}

// certificates returns at least one certificate, and the file's text.
func (c *credentials) certificates(name string) ([]*x509.Certificate, []byte, *Error) {
	text, err := c.read(name)
	if err != nil {
		return nil, nil, err
	}
	var all []*x509.Certificate
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		one, err := x509.ParseCertificate(block.Bytes)
		if err == nil && block.Type == "CERTIFICATE" {
			all = append(all, one)
		}
	}
	// The decoder skips a damaged block.
	if len(all) == 0 || len(all) != bytes.Count(text, []byte("-----BEGIN CERTIFICATE-----")) {
		return nil, nil, c.wrong(name, "has no certificate in PEM form, or a damaged one")
	}
	return all, text, nil
}

func (c *credentials) has(name string) bool {
	_, err := os.Stat(filepath.Join(c.folder, name))
	return err == nil
}

func (c *credentials) read(name string) ([]byte, *Error) {
	var content []byte
	file, err := os.Open(filepath.Join(c.folder, name))
	if err == nil {
		defer file.Close()
		content, err = io.ReadAll(io.LimitReader(file, fileBytesMax+1))
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, c.wrong(name, "is missing: `pinion cert` makes folders of certificates")
	case err != nil:
		return nil, c.wrong(name, fmt.Sprintf("cannot be read: %v", errors.Unwrap(err)))
	case len(content) > fileBytesMax:
		return nil, c.wrong(name, "is over 1 MiB")
	}
	return bytes.TrimPrefix(content, []byte("\uFEFF")), nil
}

func (c *credentials) wrong(name, why string) *Error {
	return newError(ErrTLS, "%s %s", filepath.Join(c.folder, name), why)
}

// wrongTime says why a certificate is not valid now, as the rest of a sentence about it.
func wrongTime(certificate *x509.Certificate) string {
	switch now := time.Now(); {
	case now.After(certificate.NotAfter):
		return fmt.Sprintf("has expired at %v: renew it with `pinion cert`", certificate.NotAfter)
	case now.Before(certificate.NotBefore):
		return fmt.Sprintf("is not valid before %v: check the clocks", certificate.NotBefore)
	}
	return ""
}

func (i *identity) config(host string) *tls.Config {
	config := &tls.Config{
		MinVersion:       tls.VersionTLS13,
		ServerName:       host,
		RootCAs:          i.authorities,
		VerifyConnection: i.checkSubject,
	}
	if i.own != nil {
		// By default Go sends no certificate whose authority the store has not named, and the store
		// could not say what is wrong with it.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return i.own, nil
		}
	}
	return config
}

// wrongSubject says why a trusted certificate is not that of a store of the cluster.
type wrongSubject string

func (w wrongSubject) Error() string { return string(w) }

func (i *identity) checkSubject(state tls.ConnectionState) error {
	store := state.PeerCertificates[0].Subject
	cluster := only(store.Organization)
	if only(store.OrganizationalUnit) != "pinion-store" || cluster == "" {
		return wrongSubject("the server's certificate is not a store's: its subject needs " +
			"OU=pinion-store, and the cluster's name as O")
	}
	if i.own == nil {
		return nil
	}
	if own := only(i.own.Leaf.Subject.Organization); own != cluster {
		return wrongSubject(fmt.Sprintf("the store's certificate is of the cluster %q, and the "+
			"own one of %q: use that cluster's certificates, or another address", cluster, own))
	}
	return nil
}

func only(values []string) string {
	if len(values) != 1 {
		return ""
	}
	return values[0]
}
