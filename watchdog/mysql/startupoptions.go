package mysql

import "context"

// StartupOptions returns the options that a server must share with this one in order to open a copy of its data, and
// to apply its DDL with the same result.
func (s *Server) StartupOptions(ctx context.Context) (map[string]string, error) {
	return s.Variables(ctx, "innodb_page_size", "lower_case_table_names", "innodb_data_file_path", "file_key_management_encryption_algorithm",
		"default_storage_engine", "innodb_default_row_format", "innodb_ft_min_token_size", "innodb_ft_max_token_size", "ngram_token_size",
		"old_mode", "partial_revokes")
}
