package e2e

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	corndogs "github.com/catalystcommunity/corndogs/clients/go"
	"github.com/catalystcommunity/corndogs/clients/go/corndogstest"
)

func write(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	is(t, os.WriteFile(path, []byte(content), 0o600), nil)
	return path
}

// certificates makes the files of a CA, and of a certificate for servers and clients on this machine.
func certificates(t *testing.T) (caFile, certFile, keyFile string) {
	save := func(kind string, content []byte) string {
		return write(t, string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: content})))
	}
	caKey, key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t), must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(t)
	from, to := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	ca := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test CA"}, NotBefore: from, NotAfter: to,
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "test"}, NotBefore: from, NotAfter: to,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	return save("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, ca, ca, &caKey.PublicKey, caKey))(t)),
		save("CERTIFICATE", must(x509.CreateCertificate(rand.Reader, leaf, ca, &key.PublicKey, caKey))(t)),
		save("PRIVATE KEY", must(x509.MarshalPKCS8PrivateKey(key))(t))
}

func TestTLSWithClientCertificates(t *testing.T) {
	ctx, log := begin(t), &logged{}
	ca, cert, key := certificates(t)
	address := corndogstest.Start(t, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca)
	client := open(t, corndogs.Config{CAFile: ca, CertFile: cert, KeyFile: key, Logger: log.logger()}, address)
	corndogstest.Work(t, client, arithmetic)
	equal(t, must(must(double.Submit(ctx, client, number{2}))(t).Result(ctx))(t), 4)
	equal(t, log.has("streams are unavailable"), false)

	otherCA, _, _ := certificates(t)
	for _, config := range []corndogs.Config{{CAFile: ca}, {CAFile: otherCA, CertFile: cert, KeyFile: key}, {TLS: &tls.Config{}}, {}} {
		config.RetryFor = 300 * time.Millisecond
		if _, err := note.Submit(ctx, open(t, config, address), number{}); err == nil {
			t.Errorf("%+v gets in", config)
		}
	}
	for _, config := range []corndogs.Config{{CAFile: key}, {CAFile: ca + ".gone"}, {CertFile: cert}} {
		contains(t, fmt.Sprint(errorOf(corndogs.OpenWith(config))), "TLS")
	}
}

const access = `
[[caller]]
name = "worker"
tokens = ["sha256:%x"]
may = [{ roles = ["work", "submit"], queues = ["default"] }]
`

func TestTokens(t *testing.T) {
	const token = "a-token-that-is-only-for-this-test-0123456789"
	ctx := begin(t)
	address := corndogstest.Start(t, "--access", write(t, fmt.Sprintf(access, sha256.Sum256([]byte(token)))))
	is(t, errorOf(note.Submit(ctx, open(t, corndogs.Config{}, address), number{})), corndogs.ErrUnauthenticated)
	must(note.Submit(ctx, open(t, corndogs.Config{Token: token}, address), number{}, corndogs.Delay(time.Hour)))(t)

	file, log := write(t, "wrong"), &logged{}
	client := open(t, corndogs.Config{TokenFile: file, Logger: log.logger()}, address)
	corndogstest.Work(t, client, arithmetic)
	until(t, "the refusal", func() bool { return log.has("rejected this worker") })
	is(t, os.WriteFile(file, []byte("\uFEFF# ours\r\n"+token+"\r\n"), 0o600), nil)
	equal(t, must(must(double.Submit(ctx, client, number{2}))(t).Result(ctx))(t), 4)

	// While the file is being replaced, the old token counts.
	is(t, os.Remove(file), nil)
	is(t, errorOf(note.Submit(ctx, client, number{}, corndogs.Queue("other"))), corndogs.ErrPermission)
	is(t, newWorker(client, nothing, corndogs.Queues("other")).Run(ctx), corndogs.ErrPermission)
	is(t, errorOf(corndogs.OpenWith(corndogs.Config{TokenFile: file})), os.ErrNotExist)
	contains(t, fmt.Sprint(errorOf(corndogs.OpenWith(corndogs.Config{Token: token + "\n"}))), "such as a newline")
}

func TestTheEnvironmentNamesServerAndCA(t *testing.T) {
	ca, cert, key := certificates(t)
	t.Setenv("CORNDOGS_ADDRESS", corndogstest.Start(t, "--tls-cert", cert, "--tls-key", key))
	t.Setenv("CORNDOGS_TLS_CA", ca)
	t.Setenv("CORNDOGS_TOKEN_FILE", "")
	client := must(corndogs.Open())(t)
	defer client.Close()
	must(note.Submit(t.Context(), client, number{}))(t)
	// A test's own server is reached whatever the variables say.
	equal(t, len(corndogstest.Tasks(t, corndogstest.Server(t), corndogs.Filter{})), 0)
}
