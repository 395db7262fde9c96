package doctor

import (
	"strings"
	"testing"

	"resilver/watchdog/admin"
	"resilver/watchdog/model"
)

func TestEncryptionFindingsNameTheKeyStoreAndThePlainTextFiles(t *testing.T) {
	check := func(encryption Encryption) (f Findings) {
		f.checkEncryption(Facts{Node: "db1", Encryption: encryption})
		return f
	}
	if f := check(Encryption{}); len(f) > 0 {
		t.Errorf("without encryption: %+v", f)
	}

	encryption := Encryption{Encrypted: []string{"shop/orders"}, KeyFile: "/keys/keyring", StagingArea: "/data.resilver"}
	f := check(encryption)
	if len(f) != 2 || f[0].Verdict != model.Pass || f[1].Verdict != admin.Warn || !strings.Contains(f[1].Text, "/data.resilver") {
		t.Errorf("with usable keys: %+v", f)
	}

	var ofBinlogs Findings
	ofBinlogs.checkEncryption(Facts{
		Settings:   map[string]string{"encrypt_binlog": "ON"},
		Encryption: Encryption{DumpGrants: []string{"GRANT REPLICATION SLAVE ON *.* TO resilver"}},
	})
	if len(ofBinlogs) != 2 || !strings.Contains(ofBinlogs[0].Hint, "GRANT REPLICATION SLAVE") || ofBinlogs[1].ID != "plain-text" {
		t.Errorf("with only the binary logs encrypted: %+v", ofBinlogs)
	}

	encryption.Problem = "the key store component_keyring_vault is not supported"
	if f := check(encryption); f.OK() || !strings.Contains(f[0].Text, encryption.Problem) {
		t.Errorf("with another key store: %+v", f)
	}
}
