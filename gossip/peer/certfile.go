package peer

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// loadCA reads a CA from its directory, able to sign.
func loadCA(dir, cluster string) (*tls.Certificate, error) {
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, CACertFile), filepath.Join(dir, CAKeyFile))
	if err != nil {
		return nil, fmt.Errorf("read the CA in %s: %w", dir, err)
	}
	c, node, err := certNames(ca.Leaf)
	switch {
	case err == nil && (!ca.Leaf.IsCA || node != ""):
		err = errors.New("found a node certificate instead of a CA certificate")
	case err == nil && c != cluster:
		err = &NameError{What: "cluster", Want: cluster, Got: c}
	}
	if err != nil {
		return nil, fmt.Errorf("read the CA in %s: %w", dir, err)
	}
	return &ca, nil
}

func readCert(file string) (*x509.Certificate, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read a certificate: %w", err)
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != pemCert {
		return nil, fmt.Errorf("read %s: no PEM certificate in it", file)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", file, err)
	}
	return cert, nil
}

// copyCA puts the CA's certificate beside those it signed; the same one may
// be there already.
func copyCA(dir, outDir string) error {
	text, err := os.ReadFile(filepath.Join(dir, CACertFile))
	if err != nil {
		return fmt.Errorf("read the CA: %w", err)
	}
	file := filepath.Join(outDir, CACertFile)
	have, err := os.ReadFile(file)
	switch {
	case err == nil && bytes.Equal(have, text):
		return nil
	case err == nil:
		return fmt.Errorf("write %s: %w and belongs to a different CA", file, os.ErrExist)
	case !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("write %s: %w", file, err)
	}
	return WriteNew(file, text, 0o644)
}

// WriteNew writes a file that must not exist, whole or not at all.
func WriteNew(file string, data []byte, perm os.FileMode) (err error) {
	dir := filepath.Dir(file)
	tmp, err := os.CreateTemp(dir, "."+filepath.Base(file)+".*") // 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	defer func() { err = errors.Join(err, os.Remove(tmp.Name())) }()
	_, err = tmp.Write(data)
	err = errors.Join(err, tmp.Chmod(perm), tmp.Sync(), tmp.Close())
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	if err := os.Link(tmp.Name(), file); err != nil {
		if errors.Is(err, os.ErrExist) {
			return fmt.Errorf("write %s: %w; move it away first", file, os.ErrExist)
		}
		return fmt.Errorf("write %s: %w", file, err)
	}
	d, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	return errors.Join(d.Sync(), d.Close())
}
