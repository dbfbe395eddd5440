//! A leader with a hung disk, a full disk or too little CPU time.
