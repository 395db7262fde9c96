package config

import (
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

const ageRecipient = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"

func TestBackupSection(t *testing.T) {
	c, err := Load(strings.NewReader(minimal+`backup:
  store: s3://backups/prod/orders/
  schedule: 0 2 * * *
  keep: 14d
  s3: {endpoint: "http://127.0.0.1:9000/", access_key_id: id, secret_access_key_file: /missing/key}
  age: {recipients: [`+ageRecipient+`]}
`), "f.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if bucket, prefix, isS3 := c.Backup.Bucket(); bucket != "backups" || prefix != "prod/orders" || !isS3 || c.Backup.Keep != 14*24*time.Hour {
		t.Errorf("%q, %q, %v, %v", bucket, prefix, isS3, c.Backup.Keep)
	}
	if warnings := c.Warnings().Error(); !strings.Contains(warnings, "backup.s3.secret_access_key_file: the file does not exist") {
		t.Errorf("the warnings are %s", warnings)
	}
	for _, key := range allKeys() {
		if strings.HasPrefix(key, "backup.") && IsShared(key) {
			t.Errorf("with %s, one node could redirect or delete the backups of all", key)
		}
	}
}

func TestBackupSectionMistakes(t *testing.T) {
	postQuantum, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	for section, want := range map[string]string{
		"age: {recipients: [" + ageRecipient + ", " + postQuantum.Recipient().String() + "]}": "only post-quantum keys",

		"keep: 14":                        "a time window, not a number of backups",
		`keep: "0"`:                       "a time window, not a number of backups",
		"keep: 6m":                        "6m0s is too short",
		"keep: -1d":                       "too short",
		"keep: 2 months":                  "backup.keep_monthly",
		"keep_weekly: -1":                 "out of range",
		"keep_monthly: 1201":              "out of range",
		"keep_weekly: 4w":                 "an integer",
		"store: backups":                  "not a normalized absolute path",
		"store: 's3://'":                  "bucket name is not valid",
		"store: 's3://id:s3cret@bucket'":  "bucket name is not valid",
		"store: 's3://bucket/a/../b'":     "prefix is not valid",
		"store: 's3://bucket//a'":         "prefix is not valid",
		"store: 'https://id:s3cret@host'": "backup.s3.endpoint",
		"schedule: '@daily'":              "need a store",

		"store: /b, schedule: '* * * * *'":           "backups must be at least an hour apart",
		"s3: {endpoint: 'host:9000'}":                "use https://HOST",
		"s3: {endpoint: 'https://host/bucket'}":      "use https://HOST",
		"s3: {endpoint: 'https://id:s3cret@host'}":   "use https://HOST",
		"s3: {access_key_id: id}":                    "set both or neither",
		"s3: {secret_access_key: s3cret}":            "unknown key",
		"s3: {secret_access_key_file: s3cret}":       "store the secret in a file",
		"s3: {access_key_id: i, instance_role: yes}": "conflicts with",
		"age: {recipients: [age1s3cret]}":            "not an age public key",
		"age: {recipients: ['']}":                    "not an age public key",
		"age: {recipients: [AGE-SECRET-KEY-s3cret]}": "this is a private key",
		"age: {identity_file: s3cret}":               "store the secret in a file",
	} {
		_, err := Load(strings.NewReader(minimal+"backup: {"+section+"}\n"), "f.yaml")
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: got %v, want %q", section, err, want)
		}
	}
}

func TestCompressionThreadsFollowTheCores(t *testing.T) {
	for _, c := range []struct{ set, cores, want int }{
		{0, 1, 1}, {0, 2, 2}, {0, 4, 2}, {0, 6, 3}, {0, 96, 4}, {1, 8, 1}, {16, 96, 16}, {16, 8, 8},
	} {
		if got := (Backup{CompressionThreads: c.set}).Threads(c.cores); got != c.want {
			t.Errorf("compression_threads: %d on %d cores gives %d threads, want %d", c.set, c.cores, got, c.want)
		}
	}
}
