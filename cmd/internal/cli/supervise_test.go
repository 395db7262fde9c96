package cli

import "testing"

func TestMysqldDoesNotInheritTheBackupStoresSecret(t *testing.T) {
	environ := []string{"AWS_SECRET_ACCESS_KEY=s", "PATH=/bin"}
	if got := mysqldEnviron(environ); len(got) != 2 {
		t.Errorf("without an S3 store, a plugin may need the secret: got %v", got)
	}
	if got := mysqldEnviron(append(environ, "RESILVER_BACKUP_STORE=s3://bucket")); len(got) != 1 || got[0] != "PATH=/bin" {
		t.Errorf("got %v", got)
	}
}
