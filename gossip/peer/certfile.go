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

// loadCA reads the certificate and private key of a cluster's CA from dir.
func loadCA(dir, cluster string) (*tls.Certificate, error) {
	ca, err := tls.LoadX509KeyPair(filepath.Join(dir, CACertFile), filepath.Join(dir, CAKeyFile))
	if err != nil {
		return nil, fmt.Errorf("read the CA in %s: %w", dir, err)
	}
	if err := checkIsClusterCA(ca.Leaf, cluster); err != nil {
		return nil, fmt.Errorf("read the CA in %s: %w", dir, err)
	}
	return &ca, nil
}

// checkIsClusterCA verifies that cert is a CA certificate, and that it belongs to the cluster.
func checkIsClusterCA(cert *x509.Certificate, cluster string) error {
	certCluster, certNode, err := certNames(cert)
	switch {
	case err != nil:
		return err
	case !cert.IsCA || certNode != "":
		return errors.New("found a node certificate instead of a CA certificate")
	case certCluster != cluster:
		return &NameError{What: "cluster", Want: cluster, Got: certCluster}
	}
	return nil
}

// readCert reads the certificate at the beginning of a PEM file.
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

// copyCA copies the CA's certificate from caDir to outDir. It accepts an identical existing copy, but does not replace
// a different one.
func copyCA(caDir, outDir string) error {
	text, err := os.ReadFile(filepath.Join(caDir, CACertFile))
	if err != nil {
		return fmt.Errorf("read the CA: %w", err)
	}

	file := filepath.Join(outDir, CACertFile)
	existing, err := os.ReadFile(file)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return WriteNewFile(file, text, 0o644)
	case err != nil:
		return fmt.Errorf("write %s: %w", file, err)
	case !bytes.Equal(existing, text):
		return fmt.Errorf("write %s: %w and belongs to a different CA", file, os.ErrExist)
	}
	return nil
}

// WriteNewFile creates a file atomically and durably. If the file already exists, the error wraps [os.ErrExist].
func WriteNewFile(file string, data []byte, perm os.FileMode) (err error) {
	dir := filepath.Dir(file)
	tmp, err := os.CreateTemp(dir, "."+filepath.Base(file)+".*") // has mode 0600
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}
	defer func() { err = errors.Join(err, os.Remove(tmp.Name())) }()

	_, err = tmp.Write(data)
	err = errors.Join(err, tmp.Chmod(perm), tmp.Sync(), tmp.Close())
	if err != nil {
		return fmt.Errorf("write %s: %w", file, err)
	}

	// Unlike a rename, a hard link never replaces an existing file.
	if err := os.Link(tmp.Name(), file); err != nil {
		if errors.Is(err, os.ErrExist) {
			return fmt.Errorf("write %s: %w; move it away first", file, os.ErrExist)
		}
		return fmt.Errorf("write %s: %w", file, err)
	}

	dirFile, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	return errors.Join(dirFile.Sync(), dirFile.Close())
}
