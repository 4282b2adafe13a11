"""The program behind `scripts/costs`, which looks for small requests that are expensive for a broker."""
