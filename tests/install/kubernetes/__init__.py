"""Tests of the Helm chart. scripts/test_chart.sh runs them."""
