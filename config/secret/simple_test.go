package secret_test

import (
	"encoding/base64"
	"encoding/hex"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"resilver/config/secret"
)

var tries = flag.Int("tries", 2000, "how many made secrets of each kind are judged")

func TestHumanChosenSecretsAreWeak(t *testing.T) {
	for why, texts := range map[string][]string{
		"has 0 characters, fewer than 24":  {""},
		"has 16 characters, fewer than 24": {"passwordpassword", "9f86d081884c7d65", "пароль-кластера!"},
		"repeats itself": {
			strings.Repeat("a", 32), strings.Repeat("9f86d081884c7d65", 4096), "changeme-changeme-changeme-changeme",
			"P4ssw0rd!P4ssw0rd!P4ssw0rd!P4ssw0rd!", "aaaabbbbccccddddeeeeffffgggghhhh", "00112233445566778899aabbccddeeff",
			"deadbeefdeadbeefdeadbeefdeadbeef", "00000000-0000-0000-0000-000000000000", "Xk9#mQ2$vL7!Xk9#mQ2$vL7!",
			"0123456789abcdef0123456789abcdef",
		},
		"is mostly alphabet, digit or keyboard sequences": {
			"qwertyuiopasdfghjklzxcvbnm123456", "ZYXWVUTSRQPONMLKJIHGFEDCBA987654",
			"1qaz2wsx3edc4rfv5tgb6yhn", "abcd1234efgh5678ijkl9012",
		},
		"is mostly words": {
			"a secret of all three nodes", "correct horse battery staple", "correcthorsebatterystaple",
			"ThisIsMyVerySecretClusterKey2026!", "my-company-prod-mysql-cluster-secret-2026", "REPLACE_WITH_YOUR_CLUSTER_SECRET",
			"it is the key to our db for all of us", "ThisIsMyKeyForTheDbOfOurApp", "thequickbrownfoxjumpsoverthelazydog",
			"unser geheimes Passwort für alle Knoten", "это очень секретный пароль кластера", "supersecretpassword1234567890",
			"resilver_cluster_secret_01", "Sup3r-S3cr3t-Clust3r-P4ssw0rd", "<output of openssl rand -hex 32>",
			"MySuperSecretP@ssw0rd2026!", "acme.prod.eu-west-1.db.2026",
		},
	} {
		for _, text := range texts {
			if got := secret.New(text).WeakReason(); got != why {
				t.Errorf("%.50q: %q, want %q", text, got, why)
			}
		}
	}
}

func TestGeneratedSecretsAreNotWeak(t *testing.T) {
	source := rand.NewChaCha8([32]byte{})
	random := func(n int) []byte {
		b := make([]byte, n)
		_, _ = source.Read(b)
		return b
	}
	of := func(letters string) string {
		b := make([]byte, 32)
		for i := range b {
			b[i] = letters[source.Uint64()%uint64(len(letters))]
		}
		return string(b)
	}
	b64 := func(n int) string { return base64.StdEncoding.EncodeToString(random(n)) }
	const small = "abcdefghijklmnopqrstuvwxyz"
	for _, c := range []struct {
		name        string
		perThousand int // that may be refused
		make        func() string
	}{
		{"-hex 32", 0, func() string { return hex.EncodeToString(random(32)) }},
		{"-hex 16", 1, func() string { return hex.EncodeToString(random(16)) }},
		{"-base64 24", 1, func() string { return b64(24) }},
		{"-base64 32", 1, func() string { return b64(32) }},
		{"-base64 96", 0, func() string { return b64(48) + "\n" + b64(48) }},
		{"UUID", 1, func() string {
			b := random(16)
			b[6], b[8] = b[6]&0x0f|0x40, b[8]&0x3f|0x80
			return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
		}},
		{"letters and digits", 1, func() string { return of(small + strings.ToUpper(small) + "0123456789") }},
		{"small letters and digits", 2, func() string { return of(small + "0123456789") }},
		{"words before -hex 32", 0, func() string { return "my-company-prod-mysql-cluster-" + hex.EncodeToString(random(32)) }},
	} {
		refused := 0
		for range *tries {
			if secret.New(c.make()).WeakReason() != "" {
				refused++
			}
		}
		t.Logf("%s: %d of %d are refused", c.name, refused, *tries)
		if refused*1000 > c.perThousand**tries {
			t.Errorf("%s: more than %d in 1,000 are refused", c.name, c.perThousand)
		}
	}
}
