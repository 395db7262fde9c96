package storetest

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"github.com/google/renameio/v2"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// writeUsers creates the file from which the server reads Options.Users.
func (s *Server) writeUsers() error {
	accounts := map[string]any{}
	for _, user := range s.opts.Users {
		accounts[user] = map[string]string{"access": user, "secret": s.SecretKey, "role": "user"}
	}
	data, err := json.Marshal(map[string]any{"accessAccounts": accounts})
	return errors.Join(err, os.Mkdir(s.work+"/iam", 0o700), renameio.WriteFile(s.work+"/iam/users.json", data, 0o600))
}

// Client returns an S3 client of one of Options.Users, or of AccessKeyID. The server must not use TLS.
func (s *Server) Client(t testing.TB, user string) *minio.Client {
	t.Helper()
	client, err := minio.New(s.Address, &minio.Options{Creds: credentials.NewStaticV4(user, s.SecretKey, ""), Region: "us-east-1", MaxRetries: 1})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// Grant replaces the bucket's policy with the IAM policies of these users. It adds only the Principal.
func (s *Server) Grant(t testing.TB, bucket string, policies map[string]string) {
	t.Helper()
	type document struct {
		Version   string
		Statement []map[string]any
	}
	var merged document
	for user, text := range policies {
		var policy document
		if err := json.Unmarshal([]byte(text), &policy); err != nil {
			t.Fatalf("the policy of %s: %v", user, err)
		}
		for _, statement := range policy.Statement {
			statement["Principal"] = map[string]string{"AWS": user}
		}
		merged = document{policy.Version, append(merged.Statement, policy.Statement...)}
	}

	data, err := json.Marshal(merged)
	if err == nil {
		err = s.Client(t, s.AccessKeyID).SetBucketPolicy(t.Context(), bucket, string(data))
	}
	if err != nil {
		t.Fatal(err)
	}
}
