//go:build proof

package e2e

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"resilver/cmd/resilver-lab/lab"
)

// TestReplicationWithClientCertificates runs every change of source in a cluster that requires TLS of all clients, and a
// certificate of its replicas. Each host has its own certificate, at its own path.
func TestReplicationWithClientCertificates(t *testing.T) {
	onEngines(t, replicationWithClientCertificates)
}

func replicationWithClientCertificates(t *testing.T, engine string) {
	ca := newDatabaseCA(t)
	serverCert, serverKey := ca.issue(t, ca.dir, "server")
	c := upWith(t, lab.Options{
		Engine:        engine,
		DataMB:        1,
		SetupDefaults: true,
		SidecarConfig: map[string]string{"policy.broken_for": brokenFor.String(), "policy.failover_after": "5s", "backup.store": t.TempDir()},
		MysqldOptions: []string{"ssl_ca=" + ca.file, "ssl_cert=" + serverCert, "ssl_key=" + serverKey},
	})
	db1, db2, db3 := c.Node(1), c.Node(2), c.Node(3)
	requireClientCertificates(t, c, ca)

	// The first primary has never had a certificate, and the advice must say so.
	const fix = "set mysql.replication.tls.cert and mysql.replication.tls.key on db1"
	for _, args := range [][]string{{"switch", "db2", "--plan"}, {"doctor"}} {
		must(t, lab.WaitFor(t.Context(), time.Minute, args[0]+" to name the key", func(context.Context) (bool, string) {
			_, said := runResilver(t, db1, args...)
			return strings.Contains(strings.Join(strings.Fields(said), " "), fix), said
		}))
	}

	certs := map[*lab.Node]string{}
	for _, n := range c.Nodes {
		cert, key := ca.issue(t, ca.dir, n.Name)
		certs[n] = cert
		must(t, n.SetConfig(map[string]string{"mysql.replication.tls.cert": cert, "mysql.replication.tls.key": key}))
		restartSidecar(t, c, n)
	}

	rows := 0
	requireReplicasOf := func(primary *lab.Node, replicas ...*lab.Node) {
		t.Helper()
		must(t, c.WaitRecordedAsPrimary(t.Context(), primary, time.Minute))
		for _, n := range replicas {
			must(t, lab.WaitFor(t.Context(), 2*time.Minute, n.Name+" to replicate with its certificate", func(ctx context.Context) (bool, string) {
				s, err := n.ReplicaStatus(ctx)
				return s["Source_Host"] == primary.Address && s["Source_SSL_Cert"] == certs[n] && s["Replica_IO_Running"] == "Yes", fmt.Sprint(s, err)
			}))
		}
		rows++
		must(t, primary.ExecSQL(t.Context(), fmt.Sprintf("INSERT INTO tls.t VALUES (%d)", rows)))
		for _, n := range replicas {
			awaitCaughtUpWith(t, n, primary)
		}
	}
	switchTo := func(n *lab.Node) {
		t.Helper()
		must(t, c.WaitAllHealthy(t.Context(), time.Minute))
		requireExitCode(t, n, 0, "switch", n.Name)
	}

	switchTo(db2)
	requireReplicasOf(db2, db1, db3)
	switchTo(db1)
	requireReplicasOf(db1, db2, db3)

	must(t, db1.WaitReadyForLosslessFailover(t.Context(), 2*time.Minute))
	killAllPrograms(t, db1)
	var promoted *lab.Node
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "a failover", func(ctx context.Context) (bool, string) {
		var err error
		promoted, err = c.Primary(ctx)
		return err == nil, fmt.Sprint(err)
	}))
	other := map[*lab.Node]*lab.Node{db2: db3, db3: db2}[promoted]
	requireReplicasOf(promoted, other)
	bootHost(t, db1)
	requireReplicasOf(promoted, db1, other)

	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	requireExitCode(t, other, 0, "rebuild", "--follow")
	requireReplicasOf(promoted, db1, other)

	must(t, db1.ResetToEmptyServer(t.Context()))
	must(t, lab.WaitFor(t.Context(), 2*time.Minute, "db1 to be provisioned", func(context.Context) (bool, string) {
		code, said := runResilver(t, db1, slices.Concat(provisionArgs, []string{"--follow"})...)
		return code == 0, said
	}))
	requireReplicasOf(promoted, db1, other)

	must(t, c.WaitAllHealthy(t.Context(), time.Minute))
	ended := endedRebuildCount(t, other)
	requireExitCode(t, other, 0, "backup", "--follow")
	restore := &restoreLab{Cluster: c, backup: awaitRebuildEnd(t, other, ended+1, time.Minute).ID}
	must(t, promoted.ExecSQL(t.Context(), "DELETE FROM tls.t"))
	restore.awaitReplicated(t)
	restore.restoreOn(t, other)
	requireReplicasOf(other, db1, promoted)
	requireEqualData(t, c)
}

// requireClientCertificates does what an operator does to require them. The replicas' files have relative paths in their
// datadirs, because a lab's nodes share one file system, and no other node must find them.
func requireClientCertificates(t *testing.T, c *lab.Cluster, ca *databaseCA) {
	t.Helper()
	change := "CHANGE REPLICATION SOURCE TO SOURCE_SSL=1, SOURCE_SSL_CA='%s', SOURCE_SSL_CERT='%s', SOURCE_SSL_KEY='%s'"
	if c.Engine() == lab.MariaDB {
		change = strings.NewReplacer("REPLICATION SOURCE", "MASTER", "SOURCE_", "MASTER_").Replace(change)
	}
	for _, n := range c.Nodes[1:] {
		cert, key := ca.issue(t, n.Datadir, n.Name)
		must(t, n.ExecSQL(t.Context(), "STOP REPLICA", fmt.Sprintf(change, ca.file, filepath.Base(cert), filepath.Base(key)), "START REPLICA"))
		must(t, n.WaitReplicating(t.Context(), time.Minute))
	}

	must(t, c.Node(1).ExecSQL(t.Context(), "ALTER USER repl@'%' REQUIRE X509", "CREATE DATABASE tls", "CREATE TABLE tls.t (id INT PRIMARY KEY)"))
	for _, n := range c.Nodes {
		options, err := os.ReadFile(n.OptionFile())
		must(t, err)
		must(t, os.WriteFile(n.OptionFile(), append(options, "require_secure_transport=ON\n"...), 0o644))
		must(t, n.ExecSQL(t.Context(), "SET GLOBAL require_secure_transport=ON"))
		awaitCaughtUpWith(t, n, c.Node(1))
	}
}

// databaseCA issues the certificates of servers and replicas.
type databaseCA struct {
	dir, file string
	cert      *x509.Certificate
	key       *rsa.PrivateKey
}

func newDatabaseCA(t *testing.T) *databaseCA {
	t.Helper()
	dir, err := os.MkdirTemp("", "resilver-tls-") //nolint:usetesting // mysqld's user cannot enter t.TempDir
	must(t, errors.Join(err, os.Chmod(dir, 0o755)))
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })

	ca := &databaseCA{dir: dir}
	ca.file, _ = ca.issue(t, dir, "authority")
	return ca
}

// issue writes a certificate and its key to dir, and returns their paths. The first one is the CA's own.
func (ca *databaseCA) issue(t *testing.T, dir, name string) (certFile, keyFile string) {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	cert := &x509.Certificate{
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(24 * time.Hour),
		BasicConstraintsValid: true,
	}
	if ca.cert == nil {
		cert.IsCA, cert.KeyUsage = true, x509.KeyUsageCertSign
		ca.cert, ca.key = cert, key
	}
	der, err := x509.CreateCertificate(rand.Reader, cert, ca.cert, key.Public(), ca.key)
	must(t, err)

	certFile, keyFile = filepath.Join(dir, name+"-cert.pem"), filepath.Join(dir, name+"-key.pem")
	must(t, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
	must(t, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o644))
	return certFile, keyFile
}
