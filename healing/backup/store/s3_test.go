//go:build proof

package store

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"resilver/config"
	"resilver/healing/backup/store/storetest"
)

func open(t *testing.T, cfg config.Backup) Store {
	t.Helper()
	s, err := Open(cfg)
	must(t, err)
	return s
}

func TestS3(t *testing.T) {
	server := storetest.Start(t, storetest.Options{})
	// These belong to other stores, beside and inside this one.
	must(t, put(t.Context(), open(t, server.Config("prod2")), "a/b", nil))
	must(t, put(t.Context(), open(t, server.Config("prod/inner")), "a/b", nil))

	s := open(t, server.Config("prod"))
	testContract(t, s, func() int {
		found, err := s.(watched).Store.(*s3Store).client.ListMultipartUploads(t.Context(), storetest.Bucket, "", "", "", "", 100)
		must(t, err)
		return len(found.Uploads)
	})

	cfg := server.Config("")
	cfg.Store = "s3://missing"
	if _, err := get(t.Context(), open(t, cfg), "a/b"); err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "the bucket does not exist") {
		t.Errorf("a missing bucket: %v", err)
	}
}

// cutWriter fails after some bytes.
type cutWriter struct {
	http.ResponseWriter
	left int
}

func (w *cutWriter) Write(p []byte) (int, error) {
	if w.left -= len(p); w.left < 0 {
		return 0, io.ErrShortWrite
	}
	return w.ResponseWriter.Write(p)
}

func TestS3DownloadResumes(t *testing.T) {
	ctx, server := t.Context(), storetest.Start(t, storetest.Options{})
	direct, data := open(t, server.Config("")), random(20<<20, 0)
	must(t, put(ctx, direct, "a/b", data))

	// The proxy closes each connection after 2 MiB.
	proxy := server.Proxy()
	proxy.SetHook(func(w http.ResponseWriter, r *storetest.Request) { r.Forward(&cutWriter{w, 2 << 20}) })
	s := open(t, proxy.Config(""))
	if got, err := get(ctx, s, "a/b"); err != nil || !bytes.Equal(got, data) || proxy.Total().Requests < 10 {
		t.Fatalf("read %d bytes with %v: %v", len(got), proxy.Counts(), err)
	}

	// Neither another object of the same name nor a dead server may look like the rest of the object.
	for _, interrupt := range []func(){
		func() { must(t, errors.Join(direct.Delete(ctx, "a/b"), put(ctx, direct, "a/b", random(len(data), 1)))) },
		server.Stop,
	} {
		object, err := s.Open(ctx, "a/b")
		must(t, err)
		interrupt()
		if got, err := io.ReadAll(object); err == nil {
			t.Errorf("read %d bytes without an error", len(got))
		}
		object.Close()
	}
}

func TestS3Credentials(t *testing.T) {
	server, home := storetest.Start(t, storetest.Options{}), t.TempDir()
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOME", home)
	cfg := server.Config("")
	cfg.S3 = config.S3{Endpoint: cfg.S3.Endpoint}

	if _, err := Open(cfg); err == nil || !strings.Contains(err.Error(), "no S3 credentials") {
		t.Errorf("without credentials: %v", err)
	}

	must(t, os.Mkdir(home+"/.aws", 0o700))
	must(t, os.WriteFile(home+"/.aws/credentials", []byte("[default]\naws_access_key_id="+server.AccessKeyID+"\naws_secret_access_key="+server.SecretKey+"\n"), 0o600))
	must(t, put(t.Context(), open(t, cfg), "file", nil))

	// The environment overrides the file, and the configuration overrides both.
	t.Setenv("AWS_ACCESS_KEY_ID", server.AccessKeyID)
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s3cret")
	if err := put(t.Context(), open(t, cfg), "wrong", nil); err == nil || !strings.Contains(err.Error(), "check the credentials") || strings.Contains(err.Error(), "s3cret") {
		t.Errorf("with a wrong key: %v", err)
	}
	must(t, put(t.Context(), open(t, server.Config("")), "configuration", nil))
	t.Setenv("AWS_SECRET_ACCESS_KEY", server.SecretKey)
	must(t, put(t.Context(), open(t, cfg), "environment", nil))
}

func TestS3WithOwnCA(t *testing.T) {
	// httptest has a self-signed certificate for 127.0.0.1.
	lender := httptest.NewTLSServer(nil)
	lender.Close()
	key, err := x509.MarshalPKCS8PrivateKey(lender.TLS.Certificates[0].PrivateKey)
	must(t, err)
	dir := t.TempDir()
	opts := storetest.Options{Cert: dir + "/cert", Key: dir + "/key"}
	must(t, os.WriteFile(opts.Cert, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: lender.Certificate().Raw}), 0o600))
	must(t, os.WriteFile(opts.Key, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))

	cfg := storetest.Start(t, opts).Config("")
	if err := put(t.Context(), open(t, cfg), "a/b", nil); err == nil || !strings.Contains(err.Error(), "certificate") {
		t.Errorf("without the CA: %v", err)
	}
	cfg.S3.CAFile = opts.Cert
	data := random(minPartBytes+1, 0)
	must(t, put(t.Context(), open(t, cfg), "a/b", data))
	if got, err := get(t.Context(), open(t, cfg), "a/b"); err != nil || !bytes.Equal(got, data) {
		t.Errorf("read %d bytes: %v", len(got), err)
	}
}
