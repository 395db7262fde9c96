package model

// ReplicationAccount is the account that a server replicates with. It is sent only to cluster members, over the
// authenticated peer port.
type ReplicationAccount struct {
	User     string `json:"user"`
	Password string `json:"password"` //nolint:gosec // this message exists to carry the password
	// TLS holds the settings of the current or last connection. It is nil if they are unknown or the sender is an
	// older release.
	TLS *SourceTLS `json:"tls,omitempty"`
}

// SourceTLS holds the TLS settings of a replica's connection to its source. Paths are as mysqld sees them; relative
// paths start in its datadir.
type SourceTLS struct {
	TLS             bool    `json:"tls"`
	TLSVerify       bool    `json:"tls_verify"`
	TLSCA           string  `json:"tls_ca"`
	TLSCAPath       string  `json:"tls_ca_path"`
	TLSCert         string  `json:"tls_cert"`
	TLSKey          string  `json:"tls_key"`
	TLSCipher       string  `json:"tls_cipher"`
	TLSCRL          string  `json:"tls_crl"`
	TLSCRLPath      string  `json:"tls_crl_path"`
	TLSVersion      string  `json:"tls_version"`
	TLSCiphersuites *string `json:"tls_ciphersuites"` // nil for the server's default
}

// Strength rates a replica's TLS settings for connecting to its source, from 0 to 3. No TLS is 0, and encryption alone
// is 1. Requiring a CA-signed certificate adds 1. Verifying the source's identity adds 1.
func (t SourceTLS) Strength() int {
	if !t.TLS {
		return 0
	}

	strength := 1
	if t.TLSCA != "" || t.TLSCAPath != "" {
		strength++
	}

	if t.TLSVerify {
		strength++
	}

	return strength
}
