use super::*;

const BYTES_MAX: usize = 1 << 20;

/// Compares with the answers that `compat-tests/re2j` recorded from RE2J.
#[test]
fn patterns_are_refused_and_matched_as_by_re2j() {
    let mut lines = include_str!("re2j_answers.txt").lines().filter(|line| !line.starts_with('#'));
    let character = |hex| char::from_u32(u32::from_str_radix(hex, 16).unwrap()).unwrap();
    let texts = lines.next().unwrap().split(',');
    let texts: Vec<String> = texts.map(|text| text.split_whitespace().map(character).collect()).collect();
    let (mut compared, mut differences) = (0, Vec::new());
    for (answer, pattern) in lines.map(|line| line.split_once(' ').unwrap()) {
        let expected = (answer != "refused").then(|| u64::from_str_radix(answer, 16).unwrap());
        for alphabet in [Alphabet::Unicode, Alphabet::Ascii] {
            match (whole_match(pattern, alphabet, BYTES_MAX), expected) {
                (Err(PatternError::Syntax(_)), None) => {}
                (Ok(regex), Some(bits)) => {
                    let texts = texts.iter().map(String::as_str).chain([pattern]).enumerate();
                    let texts = texts.filter(|(_, text)| alphabet == Alphabet::Unicode || text.is_ascii());
                    let wrong = texts.filter(|(n, text)| regex.is_match(text) != (bits >> n & 1 == 1));
                    differences.extend(wrong.map(|(_, text)| format!("{pattern} on {text:?} ({alphabet:?})")));
                }
                (ours, _) => differences.push(format!("{pattern}: {:?}, but RE2J: {answer}", ours.map(drop))),
            }
        }
        compared += 1;
    }
    assert!(compared > 500 && differences.is_empty(), "of {compared} patterns:\n{}", differences.join("\n"));
}

#[test]
fn a_topic_regex_with_the_maximum_repeat_count_fits_the_memory_limit() {
    for pattern in [".{1000}", r"\w{1,1000}", r"(?i)[\pL\d._-]{1000}"] {
        assert!(whole_match(pattern, Alphabet::Ascii, BYTES_MAX).unwrap().is_match(&"a".repeat(1000)), "{pattern}");
    }
}

#[test]
fn a_regex_with_sixty_nested_groups_compiles() {
    let pattern = format!("{}a{}", "(b|c?".repeat(60), ")+".repeat(60));
    assert!(whole_match(&pattern, Alphabet::Unicode, BYTES_MAX).unwrap().is_match("a"));
}

#[test]
fn a_pattern_that_would_take_much_memory_or_time_is_refused() {
    for pattern in [
        "a".repeat(TEXT_BYTES_MAX + 1),
        "((a{1000}){1000}){1000}".to_owned(),
        format!("{}a{}", "(".repeat(30_000), ")".repeat(30_000)),
        format!("a{}", "*(?)".repeat(10_000)),
        format!("[{}]", r"\pL".repeat(20_000)),
        format!("(?i){}", r"[\0-\x{10ffff}]".repeat(4_000)),
    ] {
        for alphabet in [Alphabet::Unicode, Alphabet::Ascii] {
            let refusal = whole_match(&pattern, alphabet, BYTES_MAX).err();
            assert_eq!(refusal, Some(PatternError::TooLarge), "{pattern:.30}");
        }
    }
}

#[test]
fn a_transactional_id_regex_with_many_unicode_classes_exceeds_the_memory_limit() {
    assert!(whole_match(".{1,255}", Alphabet::Unicode, BYTES_MAX).is_ok());
    assert_eq!(whole_match(r"\pL{100}", Alphabet::Unicode, BYTES_MAX).err(), Some(PatternError::TooLarge));
}
