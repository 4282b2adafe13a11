"""Tests how the harness finds the commands in a page of the manual."""

from harness import recipes, settings

PAGE = """# Page

## Steps

    indented code

```sh
# A comment is neither a heading nor a command.
first \\
  --option
  ignored
```

```text
output
```

1. A step in a list:

   ```sh
   second
   ```

### Later

```sh
third
```
"""


def test_reads_only_the_sh_blocks_of_the_section(tmp_path, monkeypatch):
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs" / "page.md").write_text(PAGE)
    monkeypatch.setattr(settings, "CHECKOUT", tmp_path)
    assert recipes.recipe("Steps", "page.md") == ["first   --option", "second"]
    assert recipes.recipe("Later", "page.md") == ["third"]
