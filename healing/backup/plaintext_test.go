package backup

import (
	"errors"
	"testing"

	"resilver/config"
)

func TestPlainBackupNeedsConsentInAnEncryptedStore(t *testing.T) {
	cfg, data := config.Backup{Store: t.TempDir()}, newDatadir(t, 100)
	plain, encrypted := open(t, cfg), open(t, withAge(t, cfg))
	requireRefusal := func(err error) {
		t.Helper()
		if _, refused := errors.AsType[*PlaintextError](err); !refused {
			t.Errorf("got %v, want a refusal", err)
		}
	}

	foreign := scheduled("foreign", 5*day)
	foreign.ClusterID = "c2"
	save(t, encrypted, data, foreign)
	save(t, plain, data, scheduled("before-age", 4*day))
	requireRefusal(plain.CheckPeersAllowPlaintext("db3", []string{"db1"}))

	save(t, encrypted, data, scheduled("encrypted", 3*day))
	_, err := plain.Save(t.Context(), data, scheduled("refused", 2*day), nil)
	requireRefusal(err)

	cfg.Age.AllowPlaintext = true
	save(t, open(t, cfg), data, scheduled("on-purpose", day))
	must(t, open(t, cfg).CheckPeersAllowPlaintext("db3", []string{"db1"}))
	requireRefusal(plain.CheckStoreAllowsPlaintext(t.Context(), "db3", "c1"))

	if got := listed(t, plain); got != "on-purpose encrypted before-age foreign" {
		t.Errorf("the store has %s", got)
	}
}
