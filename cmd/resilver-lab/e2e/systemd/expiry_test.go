//go:build proof

package systemd

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"time"

	"resilver/watchdog/admin"
)

// recoversFromExpiredCertificates renews certificates after they have expired, and then replaces an expired CA.
func (p *procedures) recoversFromExpiredCertificates() {
	p.t.Helper()
	dir := filepath.Join(p.dir, "orders.ca")

	p.expireCertificates()
	p.setCAValidity(5 * 365 * 24 * time.Hour)
	p.run("setup --cluster orders --renew --ssh")
	p.requirePrimary(p.db1)

	p.expireCertificates()
	p.refuses("--renew --ssh", "expired")
	p.must(os.Rename(dir, dir+".old"))
	p.follow("certificates.md", "Replace a lost CA")
	p.requirePrimary(p.db1)
}

// expireCertificates installs a CA and certificates with a short life, and waits for its end. The primary keeps
// accepting writes.
func (p *procedures) expireCertificates() {
	p.t.Helper()
	p.setCAValidity(35 * time.Second)
	p.run("setup --cluster orders --renew --ssh")

	for _, m := range p.machines() {
		m.wait(m.name+" reports the expiry", func() bool {
			out, _ := m.try("resilver status")
			return strings.Contains(out, "expired at")
		})
		m.sh("systemctl restart resilver") // established connections outlast the certificates
	}
	p.await(p.db1, "the sidecars lose their quorum", func(status admin.Status) bool { return !status.Quorum })
	p.awaitWrites(p.writer)
}

// setCAValidity signs the CA's certificate again. It remains the same CA, because its key stays.
func (p *procedures) setCAValidity(validity time.Duration) {
	p.t.Helper()
	file := filepath.Join(p.dir, "orders.ca", "ca.crt")
	ca, err := tls.LoadX509KeyPair(file, filepath.Join(p.dir, "orders.ca", "ca.key"))
	p.must(err)

	ca.Leaf.NotAfter = time.Now().Add(validity)
	der, err := x509.CreateCertificate(rand.Reader, ca.Leaf, ca.Leaf, ca.Leaf.PublicKey, ca.PrivateKey)
	p.must(err)
	p.must(os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
}

// recoversFromExpiredPasswords checks that `resilver install` makes accounts usable that a password policy has expired.
func (p *procedures) recoversFromExpiredPasswords() {
	p.t.Helper()
	host := p.db1.sql("SELECT Host FROM mysql.user WHERE User='resilver_replica'")
	backdate := "UPDATE mysql.user SET password_last_changed='2020-01-01' WHERE User='resilver_replica'; "
	accounts := "resilver_replica@'" + host + "'"
	if p.engine.client == mariadb.client {
		backdate = "UPDATE mysql.global_priv SET Priv=JSON_SET(Priv, '$.password_last_changed', 1) WHERE User LIKE 'resilver%'; "
		accounts += ", resilver@localhost"
	}
	p.db1.sql("ALTER USER " + accounts + " PASSWORD EXPIRE INTERVAL 90 DAY; " + backdate + "FLUSH PRIVILEGES")

	login := p.engine.client + " --host " + p.net.Address("db1") + ` --user resilver_replica -e 'SELECT 1' --password="$(cat /etc/resilver/replication.password)"`
	if out, code := p.db2.try(login); code == 0 {
		p.t.Fatalf("the account has not expired: %s", out)
	}

	for _, m := range []*machine{p.db1, p.db2} {
		if out := m.sh("resilver install --no-doctor"); !strings.Contains(out, "turn off password expiry") {
			p.t.Errorf("install on %s leaves the expiry:\n%s", m.name, out)
		}
	}
	p.db2.sh("systemctl restart resilver")
	p.requirePrimary(p.db1)
	p.db2.sh(login)
}
