"""The program behind `scripts/costs`: small requests with a large cost."""
