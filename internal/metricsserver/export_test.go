package metricsserver

// Port returns the port that the server listens on, or 0.
func (s *Server) Port() int { return s.https.Port() }
