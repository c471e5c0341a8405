# Notices of govulncheck that have no fix, and that a review has found harmless. Each entry is
#
#   GO-YEAR-NUMBER: why the notice does not affect Holdfast's users
