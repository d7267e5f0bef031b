%% Logins of the broker's own users; its own backend says what they may do.
%%
%% Invariant: for `app` and `admin` only the files of their secrets count, at each login. So no
%% member, start or import of definitions can bring an older password back.
-module(backlot_secrets).
-behaviour(rabbit_authn_backend).
-export([user_login_authentication/2, check/3, read/1, store/1]).
-include_lib("rabbit_common/include/rabbit.hrl").
-define(USERS, rabbit_auth_backend_internal).

user_login_authentication(Name, Properties) ->
    case {lists:member(Name, [<<"app">>, <<"admin">>]), lists:keyfind(password, 1, Properties)} of
        % In the order in which a password moves through them.
        {true, {_, Password}} ->
            check(Name, Password, [[Name, File] || File <- ["/next", "/current", "/previous"]]);
        _ ->
            case ?USERS:user_login_authentication(Name, Properties) of
                {ok, User} -> {ok, User#auth_user{tags = []}};  % they come with the rights
                Refused -> Refused
            end
    end.

check(Name, Password, Files) ->
    Known = [crypto:hash(sha256, Text) || File <- Files, {ok, Text} <- [read(File)], Text =/= <<>>],
    case lists:member(crypto:hash(sha256, Password), Known) of
        true -> {ok, #auth_user{username = Name, tags = [], impl = none}};
        false -> {refused, "user '~s' - invalid credentials", [Name]}
    end.
read(File) ->
    case file:read_file(list_to_binary([os:getenv("DB_SECRETS"), "/", File])) of
        {ok, Text} -> {ok, string:trim(Text)};
        Error -> Error
    end.

%% The broker's hash follows, for exported definitions and older images. Answers whether it had to.
store(Name) ->
    {ok, Password} = read([Name, "/current"]),
    {ok, _} = rabbit_access_control:check_user_pass_login(Name, Password),
    case ?USERS:user_login_authentication(Name, [{password, Password}]) of
        {ok, _} -> false;
        _ -> ok = ?USERS:change_password(Name, Password, ?INTERNAL_USER), true
    end.
