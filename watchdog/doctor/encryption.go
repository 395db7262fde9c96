package doctor

// Encryption describes how a server encrypts data at rest.
type Encryption struct {
	// Encrypted lists some of what makes a clone of the server encrypted. On MySQL that excludes the binary logs.
	Encrypted []string
	KeyFile   string // empty if Problem is set
	Problem   string // why the server could not be rebuilt or restarted with its keys
	// DumpGrants are the GRANT statements that the sidecar's account needs to read encrypted binary logs.
	DumpGrants []string
	// StagingArea is the directory for clones and archives.
	StagingArea string
}

// EncryptsBinlogs reports whether the node's server encrypts its binary logs.
func (facts *Facts) EncryptsBinlogs() bool {
	return facts.Settings["binlog_encryption"] == "ON" || facts.Settings["encrypt_binlog"] == "ON"
}

// checkEncryption reports whether a server with encrypted data could be healed, and where resilver stores rows
// unencrypted. It also runs on the primary, which needs its keys once it has become a replica.
func (f *Findings) checkEncryption(facts Facts) {
	const id = "encryption"
	encryption := facts.Encryption
	if len(encryption.Encrypted) == 0 && !facts.EncryptsBinlogs() {
		return
	}

	if encryption.Problem != "" {
		f.Fail(id, facts.Node+" encrypts data at rest and cannot be rebuilt: "+encryption.Problem, guardHint(id, facts.Node))
	} else if encryption.KeyFile != "" {
		f.Pass(id, "encrypted clones use the keys in %s; resilver does not back up that file", encryption.KeyFile)
	}
	if len(encryption.DumpGrants) > 0 {
		f.Warn(id, "after a failover, "+facts.Node+" could not rejoin: to read its encrypted binary logs, the sidecar's account needs "+formatPrivileges(encryption.DumpGrants),
			"run as the database root user on "+facts.Node+": "+localGrantSQL(facts, encryption.DumpGrants))
	}

	ofEngine := "; with verify.checksum, so are those in a test-start's relay logs (rehearse/)"
	if facts.Server.Flavor == "mariadb" {
		ofEngine = "; so are those of Aria tables in the Aria log of each clone and backup"
	}
	f.Warn("plain-text", "in "+encryption.StagingArea+", the rows of row repairs (repairs/, only-here/) and errant transactions (old/*.archive/) "+
		"are stored in plain text"+ofEngine,
		"if that is not acceptable, put the directory on an encrypted volume, or see \"Rows in plain text\" in docs/encryption.md")
}
