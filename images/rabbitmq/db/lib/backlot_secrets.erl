%% Authenticates the broker's internal users. The internal backend authorizes them.
%%
%% Invariant: `app` and `admin` are checked only against their secret files, at each login. No
%% member, restart or definition import can reinstate an old password.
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
                {ok, User} -> {ok, User#auth_user{tags = []}};  % authorization adds the tags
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

%% Updates the broker's password hash, for exported definitions. Returns whether it changed.
store(Name) ->
    {ok, Password} = read([Name, "/current"]),
    {ok, _} = rabbit_access_control:check_user_pass_login(Name, Password),
    case ?USERS:user_login_authentication(Name, [{password, Password}]) of
        {ok, _} -> false;
        _ -> ok = ?USERS:change_password(Name, Password, ?INTERNAL_USER), true
    end.
