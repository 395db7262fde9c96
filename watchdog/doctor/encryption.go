package doctor

import "resilver/watchdog/model"

// Encryption describes how a server encrypts data at rest.
type Encryption struct {
	// Encrypted lists some of the server's encrypted tablespaces and logs. It is empty if there are none.
	Encrypted []string
	KeyFile   string // empty if Problem is set
	Problem   string // why a rebuild cannot use the server's keys
	// StagingArea is the directory for clones and archives.
	StagingArea string
}

// checkEncryption reports whether a server with encrypted data could be rebuilt, and where resilver stores rows
// unencrypted. It also runs on the primary, which needs its keys once it has become a replica.
func (f *Findings) checkEncryption(facts Facts) {
	const id = "encryption"
	encryption := facts.Encryption
	if len(encryption.Encrypted) == 0 {
		return
	}

	if encryption.Problem == "" {
		f.Pass(id, "encrypted clones use the keys in %s; resilver does not back up that file", encryption.KeyFile)
	} else {
		f.Fail(id, facts.Node+" encrypts data at rest ("+model.AbbreviateList(encryption.Encrypted)+") and cannot be rebuilt: "+encryption.Problem,
			guardHint(id, facts.Node))
	}

	ofEngine := "; with verify.checksum, so are those in a test-start's relay logs (rehearse/)"
	if facts.Server.Flavor == "mariadb" {
		ofEngine = "; so are those of Aria tables in the Aria log of each clone and backup"
	}
	f.Warn("plain-text", "in "+encryption.StagingArea+", the rows of row repairs (repairs/, only-here/) and errant transactions (old/*.archive/) "+
		"are stored in plain text"+ofEngine,
		"if that is not acceptable, put the directory on an encrypted volume, or see \"Rows in plain text\" in docs/encryption.md")
}
